FROM debian:12-slim
# A fixed ID, so that a rebuilt image still owns the data.
RUN (id postgres || useradd --system --uid 999 --user-group --home-dir /var/lib/postgresql postgres) \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends postgresql-15-auto-failover \
    && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/15 /etc/postgresql/15 \
    && install --directory --owner postgres /run/postgresql \
    && echo "include '/etc/postgres-ha/postgresql.conf'" >>/usr/share/postgresql/15/postgresql.conf.sample
COPY *.conf /etc/postgres-ha/
COPY scripts /usr/local/bin
ENV PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/bin:/bin LANG=C.UTF-8 \
    PGDATA=/var/lib/postgresql/data PGPASSFILE=/tmp/pgpass PGSYSCONFDIR=/etc/postgres-ha
USER postgres
