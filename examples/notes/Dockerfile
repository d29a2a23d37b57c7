FROM python:3.11-slim
WORKDIR /app
COPY requirements.txt .
RUN python3 -m pip install --no-cache-dir --disable-pip-version-check --quiet --root-user-action ignore --requirement requirements.txt
COPY *.py ./
COPY migrations migrations
ENV PYTHONUNBUFFERED=1
USER nobody
CMD ["python3", "-m", "gunicorn", "--bind", "0.0.0.0:8000", "--threads", "4", "--access-logfile", "-", "app:app"]
