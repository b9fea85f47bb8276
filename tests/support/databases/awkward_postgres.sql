-- Objects that are easily lost or changed by a backup. It needs the roles `orders` and "An, other".
ALTER DATABASE orders SET timezone = 'Asia/Tokyo';
ALTER DATABASE orders SET extra_float_digits = -10;
ALTER DATABASE orders SET array_nulls = off;
ALTER DATABASE orders SET role = orders;
ALTER DATABASE orders SET default_transaction_read_only = on;
ALTER DATABASE orders CONNECTION LIMIT 40;
ALTER ROLE "An, other" IN DATABASE orders SET search_path = "Odd one", public;
COMMENT ON DATABASE orders IS E'The DATABASE orders is\nthe shop''s';
REVOKE ALL ON DATABASE orders FROM PUBLIC;
GRANT CONNECT ON DATABASE orders TO "An, other";
CREATE SCHEMA "Odd one" AUTHORIZATION "An, other" CREATE TABLE "größe" (n serial);
CREATE EXTENSION postgres_fdw;
CREATE SERVER nowhere FOREIGN DATA WRAPPER postgres_fdw;
CREATE USER MAPPING FOR "An, other" SERVER nowhere;
CREATE FOREIGN TABLE far (n int) SERVER nowhere;

SET ROLE orders;
CREATE EXTENSION hstore;
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE TYPE pair AS (a int, b mood);
CREATE TABLE kinds AS SELECT 139.69171::real a, 0.1::float8 + 0.2 b, 'NaN'::numeric c, 1.5::money d,
  E'\\.\n\t😀' e, '\x00ff'::bytea f, '0044-03-15 BC'::date g, now() h, '-1 mon 2 s'::interval i,
  ARRAY[NULL, 'NULL'] j, '{"a":1,  "a":2}'::json k, '[1.10]'::jsonb l, 'a<b/>'::xml m, B'101' n,
  '::1/64'::inet o, '(1.1,2)'::point p, '{[1,3)}'::int4multirange q, 'a:1'::tsvector r,
  gen_random_uuid() s, 'a=>b'::hstore t, (1, 'bad')::pair u, lo_from_bytea(0, 'large') v,
  '24:00+02'::timetz w, 'pg_class'::regclass x;
CREATE TABLE parts (n int GENERATED ALWAYS AS IDENTITY PRIMARY KEY CHECK (n > 0),
  twice int GENERATED ALWAYS AS (2 * n) STORED) PARTITION BY RANGE (n);
CREATE TABLE part PARTITION OF parts DEFAULT;
INSERT INTO parts DEFAULT VALUES;
CREATE UNLOGGED TABLE parent (n int CHECK (n > 0));
CREATE TABLE child () INHERITS (parent);
INSERT INTO child VALUES (1);
ALTER TABLE child ADD CHECK (n > 5) NOT VALID;
ALTER TABLE child ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY nothing ON child TO orders, "An, other" USING (false);
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO "An, other";
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM parts;
CREATE PUBLICATION changes FOR TABLE part WHERE (n > 1);
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
GRANT ALL ON missing TO nobody;
END $$;
RESET ROLE;
CREATE EVENT TRIGGER refuse ON ddl_command_start
WHEN TAG IN ('DROP SCHEMA', 'DROP EXTENSION', 'REFRESH MATERIALIZED VIEW') EXECUTE FUNCTION refuse();
