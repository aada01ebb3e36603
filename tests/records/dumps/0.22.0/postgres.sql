-- Written at 1799248945824
CREATE TABLE checkpoint_blobs (
    thread_id text NOT NULL,
    checkpoint_ns text DEFAULT ''::text NOT NULL,
    channel text NOT NULL,
    version text NOT NULL,
    type text NOT NULL,
    blob bytea
);
CREATE TABLE checkpoint_migrations (
    v integer NOT NULL
);
CREATE TABLE checkpoint_writes (
    thread_id text NOT NULL,
    checkpoint_ns text DEFAULT ''::text NOT NULL,
    checkpoint_id text NOT NULL,
    task_id text NOT NULL,
    idx integer NOT NULL,
    channel text NOT NULL,
    type text,
    blob bytea NOT NULL,
    task_path text DEFAULT ''::text NOT NULL
);
CREATE TABLE checkpoints (
    thread_id text NOT NULL,
    checkpoint_ns text DEFAULT ''::text NOT NULL,
    checkpoint_id text NOT NULL,
    parent_checkpoint_id text,
    type text,
    checkpoint jsonb NOT NULL,
    metadata jsonb DEFAULT '{}'::jsonb NOT NULL
);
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
CREATE TABLE leases_fence (
    name text NOT NULL,
    token bigint NOT NULL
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
CREATE TABLE leases_operation (
    id text NOT NULL,
    installation text NOT NULL,
    name text NOT NULL,
    generation text NOT NULL,
    step text NOT NULL,
    recorded_at bigint NOT NULL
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
CREATE TABLE leases_turn (
    thread_id text NOT NULL,
    installation text NOT NULL,
    name text NOT NULL,
    generation text NOT NULL,
    epoch bigint NOT NULL,
    began_at bigint NOT NULL,
    checkpoint_id text NOT NULL,
    state text NOT NULL,
    steps text NOT NULL,
    has_started integer NOT NULL,
    answers text NOT NULL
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
INSERT INTO checkpoint_blobs VALUES ('asked', '', '__start__', '00000000000000000000000000000001.0.11335175633810746', 'msgpack', '\x81a76f7574636f6d65a0');
INSERT INTO checkpoint_blobs VALUES ('broken', '', '__start__', '00000000000000000000000000000001.0.06511241419135261', 'msgpack', '\x81a76f7574636f6d65a0');
INSERT INTO checkpoint_migrations VALUES (0);
INSERT INTO checkpoint_migrations VALUES (1);
INSERT INTO checkpoint_migrations VALUES (2);
INSERT INTO checkpoint_migrations VALUES (3);
INSERT INTO checkpoint_migrations VALUES (4);
INSERT INTO checkpoint_migrations VALUES (5);
INSERT INTO checkpoint_migrations VALUES (6);
INSERT INTO checkpoint_migrations VALUES (7);
INSERT INTO checkpoint_migrations VALUES (8);
INSERT INTO checkpoint_migrations VALUES (9);
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-9fcd-62c3-bfff-245a5d5fe425', '18463acc-88ad-0ca5-8ffd-51f0a131de5c', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-9fcd-62c3-bfff-245a5d5fe425', '18463acc-88ad-0ca5-8ffd-51f0a131de5c', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-9fdb-6087-8000-3affaa93c619', '179092c2-823f-49a5-b2c5-7b6747ee5de5', -3, '__interrupt__', 'msgpack', '\x91c7600293af6c616e6767726170682e7479706573a9496e7465727275707483a576616c7565a7526566756e643fa26964d9203138363863623962613835626235653435616233363538336339386563623837af726573706f6e73655f736368656d61c0', '~__pregel_pull, settle');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-a102-60a4-bfff-ae4c0da8aed1', '9fc822d2-269d-b411-e364-1246b80dcea0', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-a102-60a4-bfff-ae4c0da8aed1', '9fc822d2-269d-b411-e364-1246b80dcea0', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-a112-64b7-8000-5f4635c8e4c4', '7e44ecde-10b5-2786-b1f8-9c53a94e4011', -1, '__error__', 'msgpack', '\xb652756e74696d654572726f72282762726f6b656e2729', '~__pregel_pull, settle');
INSERT INTO checkpoints VALUES ('asked', '', '1f209e4f-9fcd-62c3-bfff-245a5d5fe425', NULL, NULL, '{"v": 4, "id": "1f209e4f-9fcd-62c3-bfff-245a5d5fe425", "ts": "2027-01-06T15:22:25.319585+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.11335175633810746"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "9ba31ced98e4bc521b750be173804472"}');
INSERT INTO checkpoints VALUES ('asked', '', '1f209e4f-9fdb-6087-8000-3affaa93c619', '1f209e4f-9fcd-62c3-bfff-245a5d5fe425', NULL, '{"v": 4, "id": "1f209e4f-9fdb-6087-8000-3affaa93c619", "ts": "2027-01-06T15:22:25.325247+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.11335175633810746"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.9837856182215708", "__start__": "00000000000000000000000000000002.0.9837856182215708", "branch:to:settle": "00000000000000000000000000000002.0.9837856182215708"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "9ba31ced98e4bc521b750be173804472"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f209e4f-a102-60a4-bfff-ae4c0da8aed1', NULL, NULL, '{"v": 4, "id": "1f209e4f-a102-60a4-bfff-ae4c0da8aed1", "ts": "2027-01-06T15:22:25.446099+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.06511241419135261"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "41ff9852379176cdb84080406b5f21c4"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f209e4f-a112-64b7-8000-5f4635c8e4c4', '1f209e4f-a102-60a4-bfff-ae4c0da8aed1', NULL, '{"v": 4, "id": "1f209e4f-a112-64b7-8000-5f4635c8e4c4", "ts": "2027-01-06T15:22:25.452743+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.06511241419135261"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.1591754265666646", "__start__": "00000000000000000000000000000002.0.1591754265666646", "branch:to:settle": "00000000000000000000000000000002.0.1591754265666646"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "41ff9852379176cdb84080406b5f21c4"}');
INSERT INTO lease VALUES ('tool', 'host:20391', 1, 0, NULL);
INSERT INTO lease VALUES ('typed', 'host:20407', 1, 0, NULL);
INSERT INTO lease VALUES ('agent', 'host:20430', 1, 0, NULL);
INSERT INTO lease VALUES ('asked', 'turn c27253abd7ecdcf1c10b158c17f775c9/1 on host:20449', 1, 0, NULL);
INSERT INTO lease VALUES ('asked/1', 'host:20449', 1, 1799248973848, 'done');
INSERT INTO lease VALUES ('broken', 'turn f4ed5a4e91e9e3891edb7760f3ac7e38/1 on host:20449', 1, 0, NULL);
INSERT INTO lease VALUES ('broken/1', 'host:20449', 1, 0, NULL);
INSERT INTO leases_effect VALUES ('tool', 'send(to="ada")', '04d5c2854ce5133b91b27bfb12b2dd09', 'done', 2, 2, 0, 0, 0, 1, 'd46db0d1a53ea61369b5943141a6afee [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]', NULL, '"sent"');
INSERT INTO leases_effect VALUES ('typed', 'send(to="ada")', '83fcd88297890d6accaf653de6f653a2', 'done', 2, 2, 0, 0, 0, 1, '1c5065a25af7862ac2d87ed9663f0e22 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda","return":"Letter"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]', NULL, '{"lines":["sent"]}');
INSERT INTO leases_effect VALUES ('agent', 'model/4bb4c7057f6b2b040563ce1cee67e778/0', 'a365de6b5275942f3e3fabe5d886aa2a', 'done', 1, 1, 1, 0, 0, 1, '908092cc5091f6713b98b7c0bcfad999 [{},[[null,"","",{"tick":4,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.01,""]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('agent', 'act()', '991546fd675a255d8e9ce093c42803ac', 'done', 1, 1, 0, 0, 0, 1, 'd1d56893faff2206b6b180716a384385 [{"call":"06ac2a64a0644254ede69d71b428eb9b"},[[null,"","",{"tick":8,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]', NULL, '["agent","from the dump: True"]');
INSERT INTO leases_effect VALUES ('asked/1', 'model/39a927ec37054732daab643311f5c547/0', '10a34d8b522137b9b16716f926c8a4cd', 'done', 1, 1, 1, 0, 0, 1, '9c5519ee4bb42da6b97ec75db3e29896 [{},[[null,"","",{"tick":12,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"1c41214ebe2c61efb8c8b4d97e364c0c",[["598c502b1f8d745d1f21a837cd2cf49c","e58189fee5c0a4d1110088194a9eb28a"]],0,[],{},{},{},"","",0.0,""],"marks":["c66790da 8000 910b44ba"]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('asked/1', 'note(text="from the dump: True")', '1fdf3a2a80e5a452d02e0a3f73857b7e', 'done', 1, 1, 0, 0, 0, 1, '3d4feb14096eaec70e88a96061a2a635 [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":16,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"]}]],false]', NULL, NULL);
INSERT INTO leases_effect VALUES ('broken/1', 'model/4a543f45f3a6a026fc07dc75250a6fee/0', 'ade1ed5fd43ec09484a24e679baff7d4', 'done', 1, 1, 1, 0, 0, 1, '4a72d462d25a9baf1261007a90093c96 [{},[[null,"","",{"tick":33,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"9aad0ac57b9fd97a4825f9e352290cf8",[["b6145424b88cb8e15655e44d838f7f79","c4eea692fb3b9ad4ac6e7d223ecfb675"]],0,[],{},{},{},"","",0.01,""],"marks":["f526795c 8000 910b44ba"]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('broken/1', 'note(text="from the dump: True")', '8e1401f524c13d609a0d2fb2d49da1a9', 'done', 1, 1, 0, 0, 0, 1, 'f53bbf5563177f94e899d3f387d6d268 [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":37,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"]}]],false]', NULL, NULL);
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248941238, 'tool', 1, 'host:20391', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248941463, 'tool', 1, 'host:20391', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248941477, 'tool', 1, 'host:20391', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248941484, 'tool', 1, 'host:20391', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248941489, 'tool', 1, 'host:20391', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248941494, 'tool', 1, 'host:20391', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248941494, 'tool', 1, 'host:20391', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799248942110, 'typed', 1, 'host:20407', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799248942271, 'typed', 1, 'host:20407', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799248942285, 'typed', 1, 'host:20407', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799248942292, 'typed', 1, 'host:20407', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799248942298, 'typed', 1, 'host:20407', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799248942301, 'typed', 1, 'host:20407', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799248942301, 'typed', 1, 'host:20407', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799248943064, 'agent', 1, 'host:20430', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799248943197, 'agent', 1, 'host:20430', 'effect_started', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799248943201, 'agent', 1, 'host:20430', 'effect_done', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799248943209, 'agent', 1, 'host:20430', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799248943213, 'agent', 1, 'host:20430', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799248943218, 'agent', 1, 'host:20430', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799248943218, 'agent', 1, 'host:20430', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (22, 1799248943848, 'asked/1', 1, 'host:20449', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (23, 1799248945381, 'asked/1', 1, 'host:20449', 'effect_started', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (24, 1799248945383, 'asked/1', 1, 'host:20449', 'effect_done', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (25, 1799248945390, 'asked/1', 1, 'host:20449', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (26, 1799248945392, 'asked/1', 1, 'host:20449', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (27, 1799248945404, 'asked/1', 1, 'host:20449', 'succeeded', 'in 2s');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (28, 1799248945404, 'broken/1', 1, 'host:20449', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (29, 1799248945485, 'broken/1', 1, 'host:20449', 'effect_started', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (30, 1799248945490, 'broken/1', 1, 'host:20449', 'effect_done', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (31, 1799248945493, 'broken/1', 1, 'host:20449', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (32, 1799248945494, 'broken/1', 1, 'host:20449', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (33, 1799248945506, 'broken/1', 1, 'host:20449', 'failed', 'RuntimeError: broken During task with name ''settle'' and id ''7e44ecde-10b5-2786-b1f8-9c53a94e4011''Traceback (most recent call last):
  File "/srv/app/old_programs.py", line 320, in run_turn
    state = graph.invoke(None if this.has_started else message, this.config, durability="sync")
            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/venv/lib/python3.11/site-packages/langgraph/pregel/main.py", line 4078, in invoke
    for chunk in self.stream(
  File "/srv/venv/lib/python3.11/site-packages/langgraph/pregel/main.py", line 3126, in stream
    for _ in runner.tick(
  File "/srv/venv/lib/python3.11/site-packages/langgraph/pregel/_runner.py", line 215, in tick
    run_with_retry(
  File "/srv/venv/lib/python3.11/site-packages/langgraph/pregel/_retry.py", line 626, in run_with_retry
    return task.proc.invoke(task.input, config)
           ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/venv/lib/python3.11/site-packages/langgraph/_internal/_runnable.py", line 788, in invoke
    input = context.run(step.invoke, input, config, **kwargs)
            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/venv/lib/python3.11/site-packages/langgraph/_internal/_runnable.py", line 476, in invoke
    ret = self.func(*args, **kwargs)
          ^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 313, in settle
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken
During task with name ''settle'' and id ''7e44ecde-10b5-2786-b1f8-9c53a94e4011''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (34, 1799248945506, 'broken/1', 1, 'host:20449', 'given_up', 'RuntimeError: broken During task with name ''settle'' and id ''7e44ecde-10b5-2786-b1f8-9c53a94e4011''');
INSERT INTO leases_fence VALUES ('asked', 4153304183376122488);
INSERT INTO leases_fence VALUES ('broken', 4677209831913181245);
INSERT INTO leases_installation VALUES (1, '52e775a3541557f8c31d82a5a2574a0b');
INSERT INTO leases_operation VALUES ('9ba31ced98e4bc521b750be173804472', '52e775a3541557f8c31d82a5a2574a0b', 'asked/1', '', 'turn of asked', 1799248945304);
INSERT INTO leases_operation VALUES ('41ff9852379176cdb84080406b5f21c4', '52e775a3541557f8c31d82a5a2574a0b', 'broken/1', '', 'turn of broken', 1799248945430);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'tool', 'given up', 1799248941494, 1, 1, NULL, NULL, 'RuntimeError: broken', 'tools', 0, 1799248941220, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (2, 'typed', 'given up', 1799248942301, 1, 1, NULL, NULL, 'RuntimeError: broken', 'tools', 0, 1799248942084, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'agent', 'given up', 1799248943218, 1, 1, NULL, NULL, 'RuntimeError: broken', 'agents', 0, 1799248943029, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'asked/1', 'done', 0, 1, 1, NULL, NULL, NULL, 'turns', 0, 1799248943814, NULL, '""', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'broken/1', 'given up', 1799248945506, 1, 1, NULL, NULL, 'RuntimeError: broken During task with name ''settle'' and id ''7e44ecde-10b5-2786-b1f8-9c53a94e4011''', 'turns', 0, 1799248943814, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (4);
INSERT INTO leases_turn VALUES ('asked', '52e775a3541557f8c31d82a5a2574a0b', 'asked/1', '', 1, 1799248945304, '', 'stopped', 'msgpack hKR0dXJu2SA5YmEzMWNlZDk4ZTRiYzUyMWI3NTBiZTE3MzgwNDQ3MqlzdXBlcnN0ZXCkODAwMKVzdGVwc5Kc2Shtb2RlbC8zOWE5MjdlYzM3MDU0NzMyZGFhYjY0MzMxMWY1YzU0Ny8w2SAxMGEzNGQ4YjUyMjEzN2I5YjE2NzE2ZjkyNmM4YTRjZKRkb25lAQEBAAAA2gGKOWM1NTE5ZWU0YmI0MmRhNmI5N2VjNzVkYjNlMjk4OTYgW3t9LFtbbnVsbCwiIiwiIix7InRpY2siOjEsInJlcXVlc3QiOlt7ImVjMjE0OTUwNTg0MmRlODU1OTMwNzg2Y2EzNDQxOGVlIjoiMTg5NTc1NDE1YmIwOTljMjY5NDBjYmJmY2VjODViY2UiLCI5Y2JmZjlkODY2MTE3YWVkYjczNTQzYjA4NTg2ZDVjOSI6ImE1N2NiYmZmNGZkNmQ1MTA5MGE0ZmI5ODQyZjU4YWQzIn0sIjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIixbWyI1OThjNTAyYjFmOGQ3NDVkMWYyMWE4MzdjZDJjZjQ5YyIsImU1ODE4OWZlZTVjMGE0ZDExMTAwODgxOTRhOWViMjhhIl1dLDAsW10se30se30se30sIiIsIiIsMC4wLCIiXSwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdfV1dLGZhbHNlXcDZX1siYXBwbGljYXRpb24vanNvbiIsImVBR3JWa3JPeU05TVRpMVdzb3F1VmlwSnJTaFJzbEpLSzhyUFZTakpTRlZJS2MwdHNGSUlLU3BOVmFxTnJRVUFXYWdQY1E9PSJdnNkgbm90ZSh0ZXh0PSJmcm9tIHRoZSBkdW1wOiBUcnVlIinZIDFmZGYzYTJhODBlNWE0NTJkMDJlMGEzZjczODU3YjdlpGRvbmUBAQAAAADZ7DNkNGZlYjE0MDk2ZWFlYzcwZTg4YTk2MDYxYTJhNjM1IFt7InRleHQiOiJkZDE2MGNhZDg5MTMwNjdmMzlkYWI5ZDZiZDRjMTdkNCJ9LFtbbnVsbCwiIiwiIix7InRpY2siOjIsImlkZW50aXR5IjoiMDk1NTFlYWU0NDMxNmVkODk0NTQ5NWQzNjIzMDNjMTcvMSIsInBsYWNlIjoiMWM0MTIxNGViZTJjNjFlZmI4YzhiNGQ5N2UzNjRjMGMiLCJtYXJrcyI6WyJjNjY3OTBkYSA4MDAwIDkxMGI0NGJhIl19XV0sZmFsc2VdwMClbm9kZXORpnNldHRsZQ==', 1, '');
INSERT INTO leases_turn VALUES ('broken', '52e775a3541557f8c31d82a5a2574a0b', 'broken/1', '', 1, 1799248945430, '', 'running', '', 1, '');
INSERT INTO sink VALUES ('tool', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('typed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('agent', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('asked', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('asked/1', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('broken/1', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('broken', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 34, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 5, true);
ALTER TABLE ONLY checkpoint_blobs
    ADD CONSTRAINT checkpoint_blobs_pkey PRIMARY KEY (thread_id, checkpoint_ns, channel, version);
ALTER TABLE ONLY checkpoint_migrations
    ADD CONSTRAINT checkpoint_migrations_pkey PRIMARY KEY (v);
ALTER TABLE ONLY checkpoint_writes
    ADD CONSTRAINT checkpoint_writes_pkey PRIMARY KEY (thread_id, checkpoint_ns, checkpoint_id, task_id, idx);
ALTER TABLE ONLY checkpoints
    ADD CONSTRAINT checkpoints_pkey PRIMARY KEY (thread_id, checkpoint_ns, checkpoint_id);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY leases_effect
    ADD CONSTRAINT leases_effect_pkey PRIMARY KEY (name, step);
ALTER TABLE ONLY leases_event
    ADD CONSTRAINT leases_event_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_fence
    ADD CONSTRAINT leases_fence_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leases_generation
    ADD CONSTRAINT leases_generation_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leases_installation
    ADD CONSTRAINT leases_installation_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_operation
    ADD CONSTRAINT leases_operation_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_name_key UNIQUE (name);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_retention
    ADD CONSTRAINT leases_retention_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY leases_turn
    ADD CONSTRAINT leases_turn_pkey PRIMARY KEY (thread_id);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX checkpoint_blobs_thread_id_idx ON checkpoint_blobs USING btree (thread_id);
CREATE INDEX checkpoint_writes_thread_id_idx ON checkpoint_writes USING btree (thread_id);
CREATE INDEX checkpoints_thread_id_idx ON checkpoints USING btree (thread_id);
CREATE INDEX leases_effect_open ON leases_effect USING btree (name) WHERE (state = 'open'::text);
CREATE INDEX leases_event_name ON leases_event USING btree (substr(name, 1, 500), ((number + 0)));
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON SEQUENCE leases_event_number_seq TO PUBLIC;
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_retention TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
