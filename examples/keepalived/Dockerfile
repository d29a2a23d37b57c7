FROM debian:12-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends keepalived curl iproute2 \
    && rm -rf /var/lib/apt/lists/*
COPY keepalived.conf start /etc/keepalived/
CMD ["/etc/keepalived/start"]
