-- Written at 1799248935542
CREATE TABLE lease (
    resource text NOT NULL COLLATE pg_catalog."C",
    owner text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL,
    deadline bigint NOT NULL,
    result text COLLATE pg_catalog."C",
    CONSTRAINT lease_deadline_check CHECK ((deadline >= 0)),
    CONSTRAINT lease_epoch_check CHECK ((epoch >= 1))
);
CREATE TABLE leases_job (
    moved_to_leases_queue bigint
);
CREATE TABLE leases_queue (
    number bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    state text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    attempts bigint DEFAULT 0 NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    owner text COLLATE pg_catalog."C",
    place text COLLATE pg_catalog."C",
    reason text COLLATE pg_catalog."C",
    queue text DEFAULT 'default'::text NOT NULL COLLATE pg_catalog."C",
    priority bigint DEFAULT 0 NOT NULL,
    ready_at bigint DEFAULT 0 NOT NULL,
    result_error text COLLATE pg_catalog."C",
    result text COLLATE pg_catalog."C",
    payload text COLLATE pg_catalog."C",
    CONSTRAINT leases_queue_attempts_check CHECK ((attempts >= 0)),
    CONSTRAINT leases_queue_state_check CHECK (((state = 'open'::text) OR (state = 'done'::text) OR (state = 'given up'::text) OR (state = 'cancelled'::text) OR (state = 'unknown'::text)))
);
ALTER TABLE leases_queue ALTER COLUMN number ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leases_queue_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE leases_schema (
    version bigint NOT NULL
);
CREATE TABLE sink (
    resource text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    epoch bigint NOT NULL,
    seq bigint NOT NULL,
    value text COLLATE pg_catalog."C",
    CONSTRAINT sink_check CHECK (((epoch >= 0) AND (epoch <= fence))),
    CONSTRAINT sink_check1 CHECK (((value IS NULL) = (epoch = 0))),
    CONSTRAINT sink_fence_check CHECK ((fence >= 1)),
    CONSTRAINT sink_seq_check CHECK ((seq >= 0))
);
INSERT INTO lease VALUES ('echo', 'host:20193', 1, 1799248964502, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('once', 'host:20220', 1, 1799248965064, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:20220', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:20220', 1, 1799248965180, 'done');
INSERT INTO lease VALUES ('given up', 'host:20220', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:20220', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:20220', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:20220', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:20220', 1, 1799249535345, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:20220', 1, 1799249535346, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, NULL, NULL, NULL, 'payloads', 0, 1799248934479, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799249534575, 0, 0, NULL, NULL, NULL, 'payloads', 0, 1799248934575, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, NULL, NULL, NULL, 'payloads', 3, 1799248934599, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'cancelled', 'cancelled', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248935106, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'done', 'done', 0, 1, 1, NULL, NULL, NULL, 'default', 0, 1799248935106, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (6, 'given up', 'given up', 1799248935233, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248935106, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'z waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248935259, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'a waiting é', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248935259, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'backoff', 'open', 1799248936339, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248935259, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'dead', 'open', 0, 1, 1, 'host:20220', '/srv/app/.dead.txt.leases-18f8375fb5c3e92', NULL, 'default', 0, 1799248935259, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (2);
INSERT INTO sink VALUES ('echo', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('forgotten', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('once', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('file://host/srv/app/done.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('done', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('given up', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/given up.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('backoff', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/backoff.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('dead', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/dead.txt', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_queue_number_seq', 11, true);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_name_key UNIQUE (name);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
