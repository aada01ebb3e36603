-- Written at 1799248928973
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
    number bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    state text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    attempts bigint DEFAULT 0 NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    owner text COLLATE pg_catalog."C",
    place text COLLATE pg_catalog."C",
    reason text COLLATE pg_catalog."C",
    CONSTRAINT leases_job_attempts_check CHECK ((attempts >= 0)),
    CONSTRAINT leases_job_state_check CHECK ((state = ANY (ARRAY['open'::text, 'done'::text, 'given up'::text, 'cancelled'::text])))
);
ALTER TABLE leases_job ALTER COLUMN number ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leases_job_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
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
INSERT INTO lease VALUES ('once', 'host:19978', 1, 1799248958440, 'done');
INSERT INTO lease VALUES ('done', 'host:19978', 1, 1799248958592, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:19978', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:19978', 1, 0, NULL);
INSERT INTO lease VALUES ('given up', 'host:19978', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:19978', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:19978', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:19978', 1, 1799249528825, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:19978', 1, 1799249528850, NULL);
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (3, 'cancelled', 'cancelled', 0, 0, 0, NULL, NULL, NULL);
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (1, 'done', 'done', 1799248958634, 1, 1, NULL, NULL, NULL);
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (2, 'given up', 'given up', 1799248929711, 1, 1, NULL, NULL, 'RuntimeError: broken');
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (6, 'z waiting', 'open', 0, 0, 0, NULL, NULL, NULL);
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (7, 'a waiting é', 'open', 0, 0, 0, NULL, NULL, NULL);
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (4, 'backoff', 'open', 1799248929802, 1, 1, NULL, NULL, 'RuntimeError: broken');
INSERT INTO leases_job OVERRIDING SYSTEM VALUE VALUES (5, 'dead', 'open', 1799249528865, 1, 1, 'host:19978', '/srv/app/.dead.txt.leases-s61ny7dw', NULL);
INSERT INTO sink VALUES ('once', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('file://host/srv/app/done.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('done', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('given up', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/given up.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('backoff', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/backoff.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('dead', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/dead.txt', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_job_number_seq', 7, true);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY leases_job
    ADD CONSTRAINT leases_job_name_key UNIQUE (name);
ALTER TABLE ONLY leases_job
    ADD CONSTRAINT leases_job_pkey PRIMARY KEY (number);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX leases_job_due ON leases_job USING btree (state, due, number);
