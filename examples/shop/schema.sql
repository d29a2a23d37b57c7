-- The migration runs this file in one transaction with every release and rollback, so each statement must be
-- repeatable. Append new ones. The previous release still serves meanwhile: remove nothing that it uses.

\set password `cat /run/secrets/shop_db_password`
SELECT format('CREATE ROLE shop LOGIN PASSWORD %L', :'password')
WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'shop') \gexec

CREATE TABLE IF NOT EXISTS orders (
    id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    item    text NOT NULL,
    created timestamptz NOT NULL DEFAULT now()
);
GRANT SELECT, INSERT ON orders TO shop;
