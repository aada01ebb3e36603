-- Written at 1799248929048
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
CREATE TABLE leases_event (
    number bigint NOT NULL,
    recorded_at bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL,
    worker text NOT NULL COLLATE pg_catalog."C",
    kind text NOT NULL COLLATE pg_catalog."C",
    detail text NOT NULL COLLATE pg_catalog."C"
);
ALTER TABLE leases_event ALTER COLUMN number ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME leases_event_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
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
CREATE TABLE leases_retention (
    only_row bigint NOT NULL,
    max_age_ms bigint,
    max_events bigint,
    CONSTRAINT leases_retention_max_age_ms_check CHECK ((max_age_ms >= 1)),
    CONSTRAINT leases_retention_max_events_check CHECK ((max_events >= 1)),
    CONSTRAINT leases_retention_only_row_check CHECK ((only_row = 1))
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
INSERT INTO lease VALUES ('sent', 'host:19981', 1, 1799248958741, 'done');
INSERT INTO lease VALUES ('failed', 'host:19981', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:19981', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:19981', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:19981', 1, 1799249528898, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', '029fdff42729b542b533de936317258f', 'done', 1, 1, 0, 0, 0, 1, 'e70022d4c1678fa8882a4c1945e88491', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', 'e534f7f1ff86330dc37871380c834b12', 'done', 1, 1, 0, 0, 0, 1, '4f53e04ddb85bee05fde59b3329f4d7d', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', '20e089ee06e8b1d4c2b480706ef75959', 'open', 1, 1, 0, 0, 0, 1, '3bc62d6becfed2c5a9513017c606de68', NULL, NULL);
INSERT INTO leases_effect VALUES ('resolved', 'mail', 'd30e2a13523dd9fad153d14bf7dc6d81', 'done', 1, 1, 0, 0, 1, 1, 'e7a764c947c7c14d7c07dd8a932e84ab', NULL, '"found"');
INSERT INTO leases_effect VALUES ('running', 'mail', '36cd9fee9448168f3d9b1ea1eed7e637', 'done', 1, 1, 0, 0, 0, 1, 'a0eb0ffba7ffab144201218a238abc20', NULL, '["running","mail"]');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248928237, '', 0, 'host:19965', 'retention_changed', 'events are kept for 30d, up to a total of 5,000');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248928741, 'sent', 1, 'host:19981', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248928753, 'sent', 1, 'host:19981', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248928757, 'sent', 1, 'host:19981', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248928769, 'sent', 1, 'host:19981', 'succeeded', 'in 24ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248928769, 'failed', 1, 'host:19981', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248928775, 'failed', 1, 'host:19981', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799248928778, 'failed', 1, 'host:19981', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799248928781, 'failed', 1, 'host:19981', 'failed', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799248928781, 'failed', 1, 'host:19981', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799248928786, 'unknown', 1, 'host:19981', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799248928792, 'unknown', 1, 'host:19981', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799248928794, 'unknown', 1, 'host:19981', 'failed', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799248928794, 'unknown', 1, 'host:19981', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799248928804, 'resolved', 1, 'host:19981', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799248928810, 'resolved', 1, 'host:19981', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799248928812, 'resolved', 1, 'host:19981', 'failed', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799248928812, 'resolved', 1, 'host:19981', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799248928835, 'resolved', 1, 'host:19981', 'resolved', 'step ''mail'', attempt 1: it took effect');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799248928898, 'running', 1, 'host:19981', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799248928907, 'running', 1, 'host:19981', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (22, 1799248928913, 'running', 1, 'host:19981', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_installation VALUES (1, '3cf798544a59fc9e74171ab290a43358');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'sent', 'done', 0, 1, 1, NULL, NULL, NULL, 'effects', 0, 1799248928721, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (2, 'failed', 'given up', 1799248928781, 1, 1, NULL, NULL, 'RuntimeError: broken', 'effects', 0, 1799248928721, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'unknown', 'unknown', 1799248928794, 1, 1, NULL, NULL, 'TimeoutError', 'effects', 0, 1799248928721, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'resolved', 'open', 0, 0, 1, NULL, NULL, NULL, 'effects', 0, 1799248928835, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (6, 'waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'effects', 0, 1799248928873, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'running', 'open', 0, 1, 1, 'host:19981', NULL, NULL, 'effects', 1, 1799248928855, NULL, NULL, NULL);
INSERT INTO leases_retention VALUES (1, NULL, 5000);
INSERT INTO leases_schema VALUES (4);
INSERT INTO sink VALUES ('sent', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('failed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('unknown', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('resolved', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('running', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 22, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 6, true);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY leases_effect
    ADD CONSTRAINT leases_effect_pkey PRIMARY KEY (name, step);
ALTER TABLE ONLY leases_event
    ADD CONSTRAINT leases_event_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_generation
    ADD CONSTRAINT leases_generation_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leases_installation
    ADD CONSTRAINT leases_installation_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_name_key UNIQUE (name);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_retention
    ADD CONSTRAINT leases_retention_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX leases_effect_open ON leases_effect USING btree (name) WHERE (state = 'open'::text);
CREATE INDEX leases_event_name ON leases_event USING btree (substr(name, 1, 500), ((number + 0)));
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON SEQUENCE leases_event_number_seq TO PUBLIC;
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_retention TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
