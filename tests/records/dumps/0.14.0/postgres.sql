-- Written at 1799248945183
CREATE TABLE lease (
    resource text NOT NULL COLLATE pg_catalog."C",
    owner text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL,
    deadline bigint NOT NULL,
    result text COLLATE pg_catalog."C",
    CONSTRAINT lease_deadline_check CHECK ((deadline >= 0)),
    CONSTRAINT lease_epoch_check CHECK ((epoch >= 1))
);
CREATE TABLE leases_effect (
    name text NOT NULL COLLATE pg_catalog."C",
    step text NOT NULL COLLATE pg_catalog."C",
    operation_id text NOT NULL COLLATE pg_catalog."C",
    state text NOT NULL COLLATE pg_catalog."C",
    attempt bigint NOT NULL,
    first_open_attempt bigint NOT NULL,
    may_repeat bigint NOT NULL,
    was_reported bigint NOT NULL,
    was_resolved bigint NOT NULL,
    epoch bigint NOT NULL,
    call_id text NOT NULL COLLATE pg_catalog."C",
    result_error text COLLATE pg_catalog."C",
    result text COLLATE pg_catalog."C",
    CONSTRAINT leases_effect_attempt_check CHECK ((attempt >= 1)),
    CONSTRAINT leases_effect_state_check CHECK (((state = 'open'::text) OR (state = 'cleared'::text) OR (state = 'done'::text) OR (state = 'forgotten'::text)))
);
CREATE TABLE leases_generation (
    name text NOT NULL COLLATE pg_catalog."C",
    generation text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE leases_installation (
    only_row bigint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    CONSTRAINT leases_installation_only_row_check CHECK ((only_row = 1))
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
COMMENT ON TABLE leases_schema IS 'The version of the job queue';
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
INSERT INTO lease VALUES ('echo', 'host:20445', 1, 1799248973528, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('sent', 'host:20457', 1, 1799248974092, 'done');
INSERT INTO lease VALUES ('failed', 'host:20457', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:20457', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:20457', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:20457', 1, 1799249544240, NULL);
INSERT INTO lease VALUES ('once', 'host:20471', 1, 1799248974741, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:20471', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:20471', 1, 1799248974872, 'done');
INSERT INTO lease VALUES ('given up', 'host:20471', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:20471', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:20471', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:20471', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:20471', 1, 1799249545001, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:20471', 1, 1799249545004, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', 'c70f4021b212e23c9c2b976e683ed728', 'done', 1, 1, 0, 0, 0, 1, 'bf80beec980e2766db0bd7eb319a77dc', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', 'e6083d365436dae1a659a38e888b3814', 'done', 1, 1, 0, 0, 0, 1, '536d506a76493fd1cd963c7e08ca767f', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', 'd90d87a18c35d0d862171111c088b3dc', 'open', 1, 1, 0, 0, 0, 1, 'faa6353ef9e9d8ec29f578a96e8b8595', NULL, NULL);
INSERT INTO leases_effect VALUES ('resolved', 'mail', '30cbdf7a25114d52edb5c53542c3c7c8', 'done', 1, 1, 0, 0, 1, 1, '600e79bdf2dfc3c318bd596219e05df7', NULL, '"found"');
INSERT INTO leases_effect VALUES ('running', 'mail', 'a03ec2acedb090ad59502537fdd61983', 'done', 1, 1, 0, 0, 0, 1, '64b751ca5d3015ee6edd1c140178906c', NULL, '["running","mail"]');
INSERT INTO leases_generation VALUES ('forgotten', '6de54ce19806afc2506e16e734e31a8d');
INSERT INTO leases_installation VALUES (1, 'f97edb8401680d27308de1a766e6d6f2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, NULL, NULL, NULL, 'payloads', 0, 1799248943500, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799249543612, 0, 0, NULL, NULL, NULL, 'payloads', 0, 1799248943612, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, NULL, NULL, NULL, 'payloads', 3, 1799248943637, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'sent', 'done', 0, 1, 1, NULL, NULL, NULL, 'effects', 0, 1799248944061, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (6, 'failed', 'given up', 1799248944135, 1, 1, NULL, NULL, 'RuntimeError: broken', 'effects', 0, 1799248944061, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'unknown', 'unknown', 1799248944149, 1, 1, NULL, NULL, 'TimeoutError', 'effects', 0, 1799248944061, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'resolved', 'open', 0, 0, 1, NULL, NULL, NULL, 'effects', 0, 1799248944180, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'effects', 0, 1799248944218, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'running', 'open', 0, 1, 1, 'host:20457', NULL, NULL, 'effects', 1, 1799248944200, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (13, 'cancelled', 'cancelled', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248944789, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'done', 'done', 0, 1, 1, NULL, NULL, NULL, 'default', 0, 1799248944789, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (12, 'given up', 'given up', 1799248944917, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248944789, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (16, 'z waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248944945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (17, 'a waiting é', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248944945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (14, 'backoff', 'open', 1799248945989, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248944945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (15, 'dead', 'open', 0, 1, 1, 'host:20471', '/srv/app/.dead.txt.leases-9lmln6lujd8ka3l', NULL, 'default', 0, 1799248944945, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (4);
INSERT INTO sink VALUES ('echo', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('forgotten', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('sent', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('failed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('unknown', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('resolved', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('running', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('once', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('file://host/srv/app/done.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('done', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('given up', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/given up.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('backoff', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/backoff.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('dead', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/dead.txt', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_queue_number_seq', 17, true);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY leases_effect
    ADD CONSTRAINT leases_effect_pkey PRIMARY KEY (name, step);
ALTER TABLE ONLY leases_generation
    ADD CONSTRAINT leases_generation_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leases_installation
    ADD CONSTRAINT leases_installation_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_name_key UNIQUE (name);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX leases_effect_open ON leases_effect USING btree (name) WHERE (state = 'open'::text);
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
