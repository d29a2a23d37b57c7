FROM python:3.11-slim
WORKDIR /app
RUN python3 -m pip install --no-cache-dir --disable-pip-version-check --quiet --root-user-action ignore boto3 flask gunicorn
COPY app.py .
USER nobody
CMD ["python3", "-m", "gunicorn", "--preload", "--bind", "0.0.0.0:8000", "--threads", "4", "app:app"]
