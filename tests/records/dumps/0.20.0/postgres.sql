-- Written at 1799248932175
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
INSERT INTO lease VALUES ('sent', 'host:20091', 1, 1799248961930, 'done');
INSERT INTO lease VALUES ('failed', 'host:20091', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:20091', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:20091', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:20091', 1, 1799249532049, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', '4a308c4fcc3b6c259d1ca811b5fd06b6', 'done', 1, 1, 0, 0, 0, 1, 'cdf0763dfa71f0c9a5a897aa8ddf707a', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', '3b2677c0e77bc2bbeffbb7e0f16dc88c', 'done', 1, 1, 0, 0, 0, 1, 'a57b0bf84e52af7d0bde0422f48c9e66', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', '9bfab25547cd9564f016854dd9d5b7b7', 'open', 1, 1, 0, 0, 0, 1, 'ef7ccd5811fbc25fe1c9067e854d5158', 'TimeoutError', NULL);
INSERT INTO leases_effect VALUES ('resolved', 'mail', 'a07229342770f40dd7fce0d364f9b9cf', 'done', 1, 1, 0, 0, 1, 1, 'operator', NULL, '"found"');
INSERT INTO leases_effect VALUES ('running', 'mail', 'bbf8829adcf28df78aa8848f8af225cb', 'done', 1, 1, 0, 0, 0, 1, 'b26a58a3011830e94602a9b461ca8161', NULL, '["running","mail"]');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248931930, 'sent', 1, 'host:20091', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248931944, 'sent', 1, 'host:20091', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248931946, 'sent', 1, 'host:20091', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248931948, 'sent', 1, 'host:20091', 'succeeded', 'in 13ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248931948, 'failed', 1, 'host:20091', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248931953, 'failed', 1, 'host:20091', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248931955, 'failed', 1, 'host:20091', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799248931958, 'failed', 1, 'host:20091', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799248931958, 'failed', 1, 'host:20091', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799248931961, 'unknown', 1, 'host:20091', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799248931966, 'unknown', 1, 'host:20091', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799248931970, 'unknown', 1, 'host:20091', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799248931970, 'unknown', 1, 'host:20091', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799248931972, 'resolved', 1, 'host:20091', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799248931977, 'resolved', 1, 'host:20091', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799248931980, 'resolved', 1, 'host:20091', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799248931980, 'resolved', 1, 'host:20091', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799248932002, 'resolved', 1, 'host:20091', 'resolved', 'step ''mail'', attempt 1: it took effect');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799248932049, 'running', 1, 'host:20091', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799248932055, 'running', 1, 'host:20091', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799248932057, 'running', 1, 'host:20091', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_installation VALUES (1, '6384b80ff686eb9dfc7556cdb5552df5');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'sent', 'done', 0, 1, 1, NULL, NULL, NULL, 'effects', 0, 1799248931902, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (2, 'failed', 'given up', 1799248931958, 1, 1, NULL, NULL, 'RuntimeError: broken', 'effects', 0, 1799248931902, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'unknown', 'unknown', 1799248931970, 1, 1, NULL, NULL, 'TimeoutError', 'effects', 0, 1799248931902, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'resolved', 'open', 0, 0, 1, NULL, NULL, NULL, 'effects', 0, 1799248932002, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (6, 'waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'effects', 0, 1799248932033, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'running', 'open', 0, 1, 1, 'host:20091', NULL, NULL, 'effects', 1, 1799248932019, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (4);
INSERT INTO sink VALUES ('sent', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('failed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('unknown', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('resolved', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('running', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 21, true);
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
