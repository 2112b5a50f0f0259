"""Uses the Python client with real SDKs and Celery. The scripts beside this folder start it."""
