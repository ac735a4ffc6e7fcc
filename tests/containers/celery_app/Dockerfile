FROM python:3.15-slim-bookworm
COPY constraints.txt tests/containers/celery_app/jobs.py /app/
WORKDIR /app
# kombu imports packaging without requiring it.
RUN pip install --no-cache-dir --constraint constraints.txt celery packaging redis
USER nobody
