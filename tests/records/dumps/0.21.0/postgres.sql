-- Written at 1799248934699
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
INSERT INTO lease VALUES ('tool', 'host:20188', 1, 0, NULL);
INSERT INTO leases_effect VALUES ('tool', 'send(to="ada")', '602ce2d561f4baa26735de6b38d1178a', 'done', 2, 2, 0, 0, 0, 1, '1f81db32faa458024d08caf9ae663e70 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],false]', NULL, '"sent"');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248934503, 'tool', 1, 'host:20188', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248934534, 'tool', 1, 'host:20188', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248934538, 'tool', 1, 'host:20188', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248934542, 'tool', 1, 'host:20188', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248934545, 'tool', 1, 'host:20188', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248934548, 'tool', 1, 'host:20188', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248934548, 'tool', 1, 'host:20188', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_installation VALUES (1, '11d74f4b37495f67042f8ba3edb30d7f');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'tool', 'given up', 1799248934548, 1, 1, NULL, NULL, 'RuntimeError: broken', 'tools', 0, 1799248934471, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (4);
INSERT INTO sink VALUES ('tool', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 7, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 1, true);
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
