"""Framing: split the bytes of a stream into labelled messages, so that each event is a whole message.

Each direction of a connection has a decoder, which is fed at the time of sending. Its frames
concatenate to exactly the bytes that went in. Some protocols are stateful, so both decoders are created
together, and each message carries the function that decodes it. `recognize.py` chooses a connection's
framing.
"""
