"""The backend that runs a web application and its database servers as traced processes."""
