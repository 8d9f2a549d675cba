services:
  web:
    build: .
    command: flask --app with_celery run --host 0.0.0.0 --port 8000
    ports: ["8000:8000"]
    depends_on: [redis]
    environment: {REDIS_URL: "redis://redis:6379/0"}
  worker:
    build: .
    command: celery -A with_celery.queue worker --concurrency 1
    depends_on: [redis]
    environment: {REDIS_URL: "redis://redis:6379/0"}
  redis:
    image: redis:7
