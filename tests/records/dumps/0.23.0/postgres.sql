-- Written at 1799248948768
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
INSERT INTO lease VALUES ('marked', 'host:20559', 1, 0, NULL);
INSERT INTO lease VALUES ('listed', 'host:20575', 1, 0, NULL);
INSERT INTO leases_effect VALUES ('marked', 'mail', 'a3b6b11a2d874317b0548c97c9532792', 'done', 1, 1, 0, 0, 0, 1, '58c7c21d5a02178a051cdd2fef284f4e [{},[[null,"","",{"tick":3,"act":[[],null,[],false,0,[],false]}]],false]', NULL, '["marked","mail"]');
INSERT INTO leases_effect VALUES ('marked', 'refund', '7971c4a16064f8d1be6203a0ce7e6ecf', 'done', 1, 1, 0, 0, 0, 1, 'de6aee399ddbaf8fe417ecc397265487 [{},[[null,"","",{"tick":7,"act":[[],null,[],false,0,[],false]}]],false]', NULL, '["marked","refund"]');
INSERT INTO leases_effect VALUES ('listed', 'model/af1f7357df07a83e61fa60310ff92e9a/0', 'a45b085e531c04453b31ba67f288c1bc', 'done', 1, 1, 1, 0, 0, 1, '6b59249a67f4372c50527b0dd541c37c [{},[[null,"","",{"tick":5,"request":[{},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.0,""]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('listed', 'act()', '2949f57ac8f52c7d0b4bc9b7e4dea3bc', 'done', 1, 1, 0, 0, 0, 1, 'a1fd1dd123eaa85280af390e8d1fa5f9 [{"call":"68c4715516f19bd843b6db8f25b18728"},[[null,"","",{"tick":10,"identity":"8a52721dfb56fa5993d219f2deed2067/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]', NULL, '["listed","from the dump: True"]');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248948061, 'marked', 1, 'host:20559', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248948089, 'marked', 1, 'host:20559', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248948091, 'marked', 1, 'host:20559', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248948092, 'marked', 1, 'host:20559', 'effect_started', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248948093, 'marked', 1, 'host:20559', 'effect_done', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248948095, 'marked', 1, 'host:20559', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248948095, 'marked', 1, 'host:20559', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799248948509, 'listed', 1, 'host:20575', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799248948624, 'listed', 1, 'host:20575', 'effect_started', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799248948625, 'listed', 1, 'host:20575', 'effect_done', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799248948627, 'listed', 1, 'host:20575', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799248948628, 'listed', 1, 'host:20575', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799248948630, 'listed', 1, 'host:20575', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799248948630, 'listed', 1, 'host:20575', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_installation VALUES (1, '74a801aec06689fc3835fd6c766a3023');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'marked', 'given up', 1799248948095, 1, 1, NULL, NULL, 'RuntimeError: broken', 'marks', 0, 1799248948044, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (2, 'listed', 'given up', 1799248948630, 1, 1, NULL, NULL, 'RuntimeError: broken', 'agents', 0, 1799248948495, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (4);
INSERT INTO sink VALUES ('marked', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('listed', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 14, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 2, true);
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
