"""Small actor models of networking mechanisms from research papers.

Each module has one mechanism, with the mistakes that its paper guards against as named bugs. The models
keep only what determines the order of events, and say nothing about performance.
"""
