-- Written at 1799429847739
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
    binding text COLLATE pg_catalog."C",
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
CREATE TABLE leases_lock (
    name text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL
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
    attempt_state text DEFAULT 'ended'::text NOT NULL COLLATE pg_catalog."C",
    owner text COLLATE pg_catalog."C",
    place text COLLATE pg_catalog."C",
    reason_kind text DEFAULT 'other'::text NOT NULL COLLATE pg_catalog."C",
    lock_waits bigint DEFAULT 0 NOT NULL,
    reason text COLLATE pg_catalog."C",
    queue text DEFAULT 'default'::text NOT NULL COLLATE pg_catalog."C",
    priority bigint DEFAULT 0 NOT NULL,
    ready_at bigint DEFAULT 0 NOT NULL,
    lane text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    task text COLLATE pg_catalog."C",
    lock_name text COLLATE pg_catalog."C",
    origin text COLLATE pg_catalog."C",
    result_error text COLLATE pg_catalog."C",
    result text COLLATE pg_catalog."C",
    payload text COLLATE pg_catalog."C",
    CONSTRAINT leases_queue_attempt_state_check CHECK (((attempt_state = 'ended'::text) OR (attempt_state = 'counted'::text) OR (attempt_state = 'uncounted'::text))),
    CONSTRAINT leases_queue_attempts_check CHECK ((attempts >= 0)),
    CONSTRAINT leases_queue_reason_kind_check CHECK (((reason_kind = 'other'::text) OR (reason_kind = 'worker died'::text) OR (reason_kind = 'held up'::text) OR (reason_kind = 'blocked'::text))),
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
CREATE TABLE leases_schedule (
    task text NOT NULL COLLATE pg_catalog."C",
    last_time bigint NOT NULL,
    job text COLLATE pg_catalog."C",
    versions text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE leases_schema (
    version bigint NOT NULL
);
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
INSERT INTO checkpoint_blobs VALUES ('asked', '', '__start__', '00000000000000000000000000000001.0.12428939797426586', 'msgpack', '\x81a76f7574636f6d65a0');
INSERT INTO checkpoint_blobs VALUES ('broken', '', '__start__', '00000000000000000000000000000001.0.9920011545286505', 'msgpack', '\x81a76f7574636f6d65a0');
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
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20b8a2-6e4b-69c1-bfff-ded52f0a4b57', '4c98410b-a8b5-6e0d-7368-c51deb9db29c', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20b8a2-6e4b-69c1-bfff-ded52f0a4b57', '4c98410b-a8b5-6e0d-7368-c51deb9db29c', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20b8a2-6e55-67f2-8000-6bef88cdb502', '1ce09815-1432-390b-c4c1-4130e3e92efc', -3, '__interrupt__', 'msgpack', '\x91c7600293af6c616e6767726170682e7479706573a9496e7465727275707483a576616c7565a7526566756e643fa26964d9206165393166643766343565353435613863653663636531343165623066313966af726573706f6e73655f736368656d61c0', '~__pregel_pull, settle');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20b8a2-6fc6-625e-bfff-e534311eb876', 'fa1240f3-10a7-9865-79c4-0abf52aff2b2', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20b8a2-6fc6-625e-bfff-e534311eb876', 'fa1240f3-10a7-9865-79c4-0abf52aff2b2', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20b8a2-6fcc-6465-8000-39a1a6a3a6f9', 'e0361704-5eed-663a-8828-9a0c82455af8', -1, '__error__', 'msgpack', '\xb652756e74696d654572726f72282762726f6b656e2729', '~__pregel_pull, settle');
INSERT INTO checkpoints VALUES ('asked', '', '1f20b8a2-6e4b-69c1-bfff-ded52f0a4b57', NULL, NULL, '{"v": 4, "id": "1f20b8a2-6e4b-69c1-bfff-ded52f0a4b57", "ts": "2027-01-08T17:37:18.782277+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.12428939797426586"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "0e61ca1ddec69e8ecf5a71223c3cb17f"}');
INSERT INTO checkpoints VALUES ('asked', '', '1f20b8a2-6e55-67f2-8000-6bef88cdb502', '1f20b8a2-6e4b-69c1-bfff-ded52f0a4b57', NULL, '{"v": 4, "id": "1f20b8a2-6e55-67f2-8000-6bef88cdb502", "ts": "2027-01-08T17:37:18.786314+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.12428939797426586"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.22628194842437854", "__start__": "00000000000000000000000000000002.0.22628194842437854", "branch:to:settle": "00000000000000000000000000000002.0.22628194842437854"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "0e61ca1ddec69e8ecf5a71223c3cb17f"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f20b8a2-6fc6-625e-bfff-e534311eb876', NULL, NULL, '{"v": 4, "id": "1f20b8a2-6fc6-625e-bfff-e534311eb876", "ts": "2027-01-08T17:37:18.937332+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.9920011545286505"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "9e162e087c1edcd261e613b29fe0541e"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f20b8a2-6fcc-6465-8000-39a1a6a3a6f9', '1f20b8a2-6fc6-625e-bfff-e534311eb876', NULL, '{"v": 4, "id": "1f20b8a2-6fcc-6465-8000-39a1a6a3a6f9", "ts": "2027-01-08T17:37:18.939839+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.9920011545286505"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.21521560007410723", "__start__": "00000000000000000000000000000002.0.21521560007410723", "branch:to:settle": "00000000000000000000000000000002.0.21521560007410723"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "9e162e087c1edcd261e613b29fe0541e"}');
INSERT INTO lease VALUES ('echo', 'host:18290', 1, 1799429852782, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('paid', 'host:18335', 1, 0, NULL);
INSERT INTO lease VALUES ('paid again', 'host:18335', 2, 0, NULL);
INSERT INTO lease VALUES ('marked', 'host:18416', 1, 0, NULL);
INSERT INTO lease VALUES ('tool', 'host:18469', 1, 0, NULL);
INSERT INTO lease VALUES ('typed', 'host:18532', 1, 0, NULL);
INSERT INTO lease VALUES ('agent', 'host:18595', 1, 0, NULL);
INSERT INTO lease VALUES ('listed', 'host:18657', 1, 0, NULL);
INSERT INTO lease VALUES ('asked', 'turn 736ecf0628fa08c115d0e9b2293dc839/1 on host:18719', 1, 0, NULL);
INSERT INTO lease VALUES ('asked/1', 'host:18719', 1, 1799429865115, 'done');
INSERT INTO lease VALUES ('broken', 'turn b6eb6fd377f4660ef588d115526534c6/1 on host:18719', 1, 0, NULL);
INSERT INTO lease VALUES ('broken/1', 'host:18719', 1, 0, NULL);
INSERT INTO lease VALUES ('crashed', 'host:18946', 2, 1799429843007, NULL);
INSERT INTO lease VALUES ('uncounted', 'host:18983', 1, 1799430442919, NULL);
INSERT INTO lease VALUES ('sent', 'host:19015', 1, 1799429874245, 'done');
INSERT INTO lease VALUES ('failed', 'host:19015', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:19015', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:19015', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:19015', 1, 1799430444605, NULL);
INSERT INTO lease VALUES ('once', 'host:19071', 1, 1799429875608, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:19071', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:19071', 1, 1799429875785, 'done');
INSERT INTO lease VALUES ('given up', 'host:19071', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:19071', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:19071', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:19071', 1, 1799430446059, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:19071', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:19071', 1, 1799430446088, NULL);
INSERT INTO lease VALUES ('deposit/@20270108T173727.256311Z-a08d28450264', 'host:19130', 1, 0, NULL);
INSERT INTO lease VALUES ('deposit/@20270108T173727.293971Z-1674f34c2030', 'host:19130', 1, 1799430447401, NULL);
INSERT INTO leases_effect VALUES ('marked', 'mail', '6a9ca067c3f6e09921b39d9ee0edb9ad', 'done', 1, 1, 0, 0, 0, 1, '68c85ef86d0d9bad05fb77c488128404', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["marked","mail"]');
INSERT INTO leases_effect VALUES ('marked', 'refund', 'b5741a5bc8f86ec9177e1907d2c36f96', 'done', 1, 1, 0, 0, 0, 1, '8781ddd437ff29f17a222eb785c8c2bb', '{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["marked","refund"]');
INSERT INTO leases_effect VALUES ('tool', 'send(to="ada")', 'aafc993184add4b6fb5b13f359ed4be7', 'done', 2, 2, 0, 0, 0, 1, 'abde9e1a1f3c3fbc593e8c6304de78fe', '{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '"sent"');
INSERT INTO leases_effect VALUES ('typed', 'send(to="ada")', 'c6b86292a828f997ed5050dcedf5a67b', 'done', 2, 2, 0, 0, 0, 1, 'a10b48b340f5a2a5083dbd422d467aec', '{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"result_type":"Letter","details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '{"lines":["sent"]}');
INSERT INTO leases_effect VALUES ('agent', 'model/4bb4c7057f6b2b040563ce1cee67e778/0', '61d8d6c61ac0d2df32f9e6a74b69e2d2', 'done', 1, 1, 1, 0, 0, 1, '3f98c3a6c55d2dbf8c09f71a5e05edfb', '{"tick":5,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02}}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('agent', 'act()', 'edd6341a973f4413379813d983d2736d', 'done', 1, 1, 0, 0, 0, 1, '72f111704a81623af50dfd4369a8cf0b', '{"digests":{"call":"06ac2a64a0644254ede69d71b428eb9b"},"tick":10,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["agent","from the dump: True"]');
INSERT INTO leases_effect VALUES ('listed', 'model/af1f7357df07a83e61fa60310ff92e9a/0', 'd26dae7b35479ef3374d12878c02bb54', 'done', 1, 1, 1, 0, 0, 1, '769e8860d5742b9ebbbb6a4f501b2e9e', '{"tick":5,"request":{"parts":{},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01}}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('listed', 'act()', 'ae4517490ae8486552f9824985c964d5', 'done', 1, 1, 0, 0, 0, 1, '92b76d70ea8ffd07c8abbfc0d53f833e', '{"digests":{"call":"68c4715516f19bd843b6db8f25b18728"},"tick":12,"identity":"8a52721dfb56fa5993d219f2deed2067/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["listed","from the dump: True"]');
INSERT INTO leases_effect VALUES ('asked/1', 'model/39a927ec37054732daab643311f5c547/0', 'e6a1011fb14fe9f72a3e5366f3e071b9', 'done', 1, 1, 1, 0, 0, 1, 'd5f8b6e2fded858c4617078f63e010c0', '{"tick":13,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"1c41214ebe2c61efb8c8b4d97e364c0c","task_ids":[["437b3de960c57a2502ba3e4d9bd2b90d","bb0178ff1466c174c8986810eff48028"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01},"marks":["c66790da 8000 910b44ba"]}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('asked/1', 'note(text="from the dump: True")', '1e429063dd4d4657199d9f13a6f7220e', 'done', 1, 1, 0, 0, 0, 1, 'd7449495b432e6dea5836078ad0e6ca0', '{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":18,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"],"act":{"enclosing":[],"task":["cee7c4966b3dc69b154f91d709597c07","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["437b3de960c57a2502ba3e4d9bd2b90d","bb0178ff1466c174c8986810eff48028"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}', NULL, NULL);
INSERT INTO leases_effect VALUES ('broken/1', 'model/4a543f45f3a6a026fc07dc75250a6fee/0', 'dc384449f622ed0338b5d108949d1824', 'done', 1, 1, 1, 0, 0, 1, '038b3738dfaf671dad5d4e852e77bf80', '{"tick":36,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"9aad0ac57b9fd97a4825f9e352290cf8","task_ids":[["2c82c0648147cbbb886277f400b50340","93641f5dcf5b90761e8e862b2c130ed3"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01},"marks":["f526795c 8000 910b44ba"]}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('broken/1', 'note(text="from the dump: True")', 'c2d5f7f0372648ea6b488f932b1b93d8', 'done', 1, 1, 0, 0, 0, 1, '5e2cfd2bbcf721286ad8eaf771e7e30c', '{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":41,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"],"act":{"enclosing":[],"task":["986dd01b6d5824783b1540e8173db42a","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["2c82c0648147cbbb886277f400b50340","93641f5dcf5b90761e8e862b2c130ed3"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}', NULL, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', '16b80bf86ddc5763d2cb81ca23b2f479', 'done', 1, 1, 0, 0, 0, 1, '00fbb8abecb6045ba7e7ba23d41bd53a', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', '5aae801fe519a020e0b0f648bca4b908', 'done', 1, 1, 0, 0, 0, 1, 'ef757bb53a690ddf3de1cd9cda1e29dc', '{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', '74228bfc560b302969c098fc12be6ad6', 'open', 1, 1, 0, 0, 0, 1, '1e5e9800266504bce0f0948f8dc1878e', '{"tick":11,"act":{"enclosing":[],"task":null,"task_ids":[]}}', 'TimeoutError', NULL);
INSERT INTO leases_effect VALUES ('resolved', 'mail', '1f702a1a57340131f75cf20e29e5811f', 'done', 1, 1, 0, 0, 1, 1, 'operator', '{"tick":15,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '"found"');
INSERT INTO leases_effect VALUES ('running', 'mail', '080ef73bbd597062b65cb129cf440ad6', 'done', 1, 1, 0, 0, 0, 1, '62affba09e4eb64b49401483c0403f7c', '{"tick":19,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["running","mail"]');
INSERT INTO leases_effect VALUES ('deposit/@20270108T173727.293971Z-1674f34c2030', 'pay', '896ae46ce6e2e05c6e9a90e5250f1848', 'done', 1, 1, 0, 0, 0, 1, '70410c5f03d6fa697982cbb0ecffe520', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["pay",1]');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799429821508, '', 0, 'host:18255', 'retention_changed', 'events are kept for 30d, up to a total of 5,000');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799429822782, 'echo', 1, 'host:18290', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799429822799, 'echo', 1, 'host:18290', 'succeeded', 'in 5ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799429822799, 'forgotten', 1, 'host:18290', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799429822812, 'forgotten', 1, 'host:18290', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799429822907, 'forgotten', 0, 'host:18290', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799429824625, 'paid', 1, 'host:18335', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799429824739, 'paid', 1, 'host:18335', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799429824739, 'paid', 1, 'host:18335', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799429824739, 'paid again', 1, 'host:18335', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799429824805, 'paid again', 1, 'host:18335', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799429824805, 'paid again', 1, 'host:18335', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799429824879, 'paid again', 0, 'host:18335', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799429824965, 'paid again', 2, 'host:18335', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799429825025, 'paid again', 2, 'host:18335', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799429825025, 'paid again', 2, 'host:18335', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799429826369, 'marked', 1, 'host:18416', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799429826434, 'marked', 1, 'host:18416', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799429826439, 'marked', 1, 'host:18416', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799429826442, 'marked', 1, 'host:18416', 'effect_started', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799429826444, 'marked', 1, 'host:18416', 'effect_done', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (22, 1799429826485, 'marked', 1, 'host:18416', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
    ~~~~~~~~~^^^^^^
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (23, 1799429826485, 'marked', 1, 'host:18416', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (24, 1799429827718, 'tool', 1, 'host:18469', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (25, 1799429828111, 'tool', 1, 'host:18469', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (26, 1799429828115, 'tool', 1, 'host:18469', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (27, 1799429828130, 'tool', 1, 'host:18469', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (28, 1799429828135, 'tool', 1, 'host:18469', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (29, 1799429828167, 'tool', 1, 'host:18469', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (30, 1799429828167, 'tool', 1, 'host:18469', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (31, 1799429829474, 'typed', 1, 'host:18532', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (32, 1799429829827, 'typed', 1, 'host:18532', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (33, 1799429829836, 'typed', 1, 'host:18532', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (34, 1799429829850, 'typed', 1, 'host:18532', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (35, 1799429829858, 'typed', 1, 'host:18532', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (36, 1799429829908, 'typed', 1, 'host:18532', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (37, 1799429829908, 'typed', 1, 'host:18532', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (38, 1799429831158, 'agent', 1, 'host:18595', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (39, 1799429831607, 'agent', 1, 'host:18595', 'effect_started', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (40, 1799429831615, 'agent', 1, 'host:18595', 'effect_done', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (41, 1799429831621, 'agent', 1, 'host:18595', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (42, 1799429831632, 'agent', 1, 'host:18595', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (43, 1799429831672, 'agent', 1, 'host:18595', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 303, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (44, 1799429831672, 'agent', 1, 'host:18595', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (45, 1799429833001, 'listed', 1, 'host:18657', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (46, 1799429833375, 'listed', 1, 'host:18657', 'effect_started', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (47, 1799429833381, 'listed', 1, 'host:18657', 'effect_done', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (48, 1799429833393, 'listed', 1, 'host:18657', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (49, 1799429833399, 'listed', 1, 'host:18657', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (50, 1799429833440, 'listed', 1, 'host:18657', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 303, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (51, 1799429833440, 'listed', 1, 'host:18657', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (52, 1799429835115, 'asked/1', 1, 'host:18719', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (53, 1799429838851, 'asked/1', 1, 'host:18719', 'effect_started', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (54, 1799429838853, 'asked/1', 1, 'host:18719', 'effect_done', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (55, 1799429838860, 'asked/1', 1, 'host:18719', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (56, 1799429838862, 'asked/1', 1, 'host:18719', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (57, 1799429838876, 'asked/1', 1, 'host:18719', 'succeeded', 'in 4s');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (58, 1799429838876, 'broken/1', 1, 'host:18719', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (59, 1799429838962, 'broken/1', 1, 'host:18719', 'effect_started', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (60, 1799429838967, 'broken/1', 1, 'host:18719', 'effect_done', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (61, 1799429838974, 'broken/1', 1, 'host:18719', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (62, 1799429838978, 'broken/1', 1, 'host:18719', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (63, 1799429839038, 'broken/1', 1, 'host:18719', 'failed', 'RuntimeError: broken During task with name ''settle'' and id ''e0361704-5eed-663a-8828-9a0c82455af8''Traceback (most recent call last):
  File "/srv/app/old_programs.py", line 357, in run_turn
    state = graph.invoke(None if this.has_started else message, this.config, durability="sync")
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/main.py", line 4096, in invoke
    for chunk in self.stream(
                 ~~~~~~~~~~~^
        input,
        ^^^^^^
    ...<11 lines>...
        **kwargs,
        ^^^^^^^^^
    ):
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/main.py", line 3143, in stream
    for _ in runner.tick(
             ~~~~~~~~~~~^
        [t for t in loop.tasks.values() if not t.writes],
        ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    ...<2 lines>...
        schedule_task=loop.accept_push,
        ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    ):
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/_runner.py", line 221, in tick
    run_with_retry(
    ~~~~~~~~~~~~~~^
        t,
        ^^
    ...<10 lines>...
        },
        ^^
    )
    ^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/pregel/_retry.py", line 626, in run_with_retry
    return task.proc.invoke(task.input, config)
           ~~~~~~~~~~~~~~~~^^^^^^^^^^^^^^^^^^^^
  File "/srv/venv/lib/python3.15/site-packages/langgraph/_internal/_runnable.py", line 788, in invoke
    input = context.run(step.invoke, input, config, **kwargs)
  File "/srv/venv/lib/python3.15/site-packages/langgraph/_internal/_runnable.py", line 476, in invoke
    ret = self.func(*args, **kwargs)
  File "/srv/app/old_programs.py", line 350, in settle
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken
During task with name ''settle'' and id ''e0361704-5eed-663a-8828-9a0c82455af8''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (64, 1799429839038, 'broken/1', 1, 'host:18719', 'given_up', 'RuntimeError: broken During task with name ''settle'' and id ''e0361704-5eed-663a-8828-9a0c82455af8''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (65, 1799429840993, 'crashed', 1, 'host:18906', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (66, 1799429842007, 'crashed', 2, 'host:18946', 'taken_over', 'from host:18906, whose lease expired 14ms earlier');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (67, 1799429842919, 'uncounted', 1, 'host:18983', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (68, 1799429844245, 'sent', 1, 'host:19015', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (69, 1799429844319, 'sent', 1, 'host:19015', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (70, 1799429844322, 'sent', 1, 'host:19015', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (71, 1799429844325, 'sent', 1, 'host:19015', 'succeeded', 'in 66ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (72, 1799429844325, 'failed', 1, 'host:19015', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (73, 1799429844338, 'failed', 1, 'host:19015', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (74, 1799429844341, 'failed', 1, 'host:19015', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (75, 1799429844384, 'failed', 1, 'host:19015', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (76, 1799429844384, 'failed', 1, 'host:19015', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (77, 1799429844384, 'unknown', 1, 'host:19015', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (78, 1799429844397, 'unknown', 1, 'host:19015', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (79, 1799429844413, 'unknown', 1, 'host:19015', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (80, 1799429844413, 'unknown', 1, 'host:19015', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (81, 1799429844413, 'resolved', 1, 'host:19015', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (82, 1799429844434, 'resolved', 1, 'host:19015', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (83, 1799429844448, 'resolved', 1, 'host:19015', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (84, 1799429844448, 'resolved', 1, 'host:19015', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (85, 1799429844498, 'resolved', 1, 'host:19015', 'resolved', 'step ''mail'', attempt 1: it took effect');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (86, 1799429844605, 'running', 1, 'host:19015', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (87, 1799429844628, 'running', 1, 'host:19015', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (88, 1799429844635, 'running', 1, 'host:19015', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (89, 1799429845608, 'once', 1, 'host:19071', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (90, 1799429845624, 'once', 1, 'host:19071', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (91, 1799429845734, 'cancelled', 0, 'host:19071', 'cancelled', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (92, 1799429845785, 'done', 1, 'host:19071', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (93, 1799429845834, 'done', 1, 'host:19071', 'succeeded', 'published done.txt in 26ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (94, 1799429845834, 'given up', 1, 'host:19071', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (95, 1799429845930, 'given up', 1, 'host:19071', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (96, 1799429845930, 'given up', 1, 'host:19071', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (97, 1799429846033, 'backoff', 1, 'host:19071', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (98, 1799429846059, 'backoff', 1, 'host:19071', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (99, 1799429846059, 'dead', 1, 'host:19071', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (100, 1799429847367, 'deposit/@20270108T173727.256311Z-a08d28450264', 1, 'host:19130', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (101, 1799429847384, 'deposit/@20270108T173727.256311Z-a08d28450264', 1, 'host:19130', 'failed', 'negative');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (102, 1799429847384, 'deposit/@20270108T173727.256311Z-a08d28450264', 1, 'host:19130', 'given_up', 'negative');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (103, 1799429847401, 'deposit/@20270108T173727.293971Z-1674f34c2030', 1, 'host:19130', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (104, 1799429847474, 'deposit/@20270108T173727.293971Z-1674f34c2030', 1, 'host:19130', 'effect_started', 'step ''pay'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (105, 1799429847479, 'deposit/@20270108T173727.293971Z-1674f34c2030', 1, 'host:19130', 'effect_done', 'step ''pay'', attempt 1');
INSERT INTO leases_fence VALUES ('paid', 3984627775810740974);
INSERT INTO leases_fence VALUES ('paid again', 4228665445723022657);
INSERT INTO leases_fence VALUES ('asked', 2480754501205133819);
INSERT INTO leases_fence VALUES ('broken', 3535940667573500435);
INSERT INTO leases_generation VALUES ('forgotten', 'd291e3f4c302904d57e1dde597349a42');
INSERT INTO leases_generation VALUES ('paid again', 'c00fe01c3bdbdaaee5d5ea60d1a30d87');
INSERT INTO leases_installation VALUES (1, 'f84dec3acaa8c5ffe836ba1a2b329708');
INSERT INTO leases_lock VALUES ('account/ada', 'deposit/@20270108T173727.293971Z-1674f34c2030', 1);
INSERT INTO leases_operation VALUES ('58c6444bd682258fb10316d188fc6699', 'f84dec3acaa8c5ffe836ba1a2b329708', 'paid', '', 'payment', 1799429824662);
INSERT INTO leases_operation VALUES ('fbd4fd366dc6668fd61bc37332a785f2', 'f84dec3acaa8c5ffe836ba1a2b329708', 'paid again', '', 'payment', 1799429824794);
INSERT INTO leases_operation VALUES ('92174dea0ffb68fecb4343e2e831b027', 'f84dec3acaa8c5ffe836ba1a2b329708', 'paid again', 'c00fe01c3bdbdaaee5d5ea60d1a30d87', 'payment', 1799429825018);
INSERT INTO leases_operation VALUES ('0e61ca1ddec69e8ecf5a71223c3cb17f', 'f84dec3acaa8c5ffe836ba1a2b329708', 'asked/1', '', 'turn of asked', 1799429838758);
INSERT INTO leases_operation VALUES ('9e162e087c1edcd261e613b29fe0541e', 'f84dec3acaa8c5ffe836ba1a2b329708', 'broken/1', '', 'turn of broken', 1799429838922);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, 'payloads', 0, 1799429822729, '', NULL, NULL, NULL, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799430422961, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'payloads', 0, 1799429822961, '', NULL, NULL, NULL, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'payloads', 3, 1799429823006, '', NULL, NULL, NULL, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (15, 'crashed', 'open', 1799429846007, 2, 2, 'counted', 'host:18946', NULL, 'worker died', 0, 'its worker died', 'crashed', 0, 1799429840960, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'paid', 'given up', 1799429824739, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'operations', 0, 1799429824567, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (25, 'given up', 'given up', 1799429845930, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'default', 0, 1799429845665, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (30, 'a waiting é', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'default', 0, 1799429845985, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'paid again', 'given up', 1799429825025, 1, 2, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'operations', 0, 1799429824919, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (17, 'uncounted', 'open', 0, 0, 1, 'uncounted', NULL, NULL, 'other', 0, NULL, 'uncounted', 0, 1799429842867, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'marked', 'given up', 1799429826485, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'marks', 0, 1799429826325, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'tool', 'given up', 1799429828167, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'tools', 0, 1799429827674, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'typed', 'given up', 1799429829908, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'tools', 0, 1799429829425, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'agent', 'given up', 1799429831672, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'agents', 0, 1799429831122, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (12, 'listed', 'given up', 1799429833440, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'agents', 0, 1799429832943, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (13, 'asked/1', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, 'turns', 0, 1799429835053, '', NULL, NULL, NULL, NULL, '""', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (18, 'sent', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, 'effects', 0, 1799429844205, '', NULL, NULL, NULL, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (14, 'broken/1', 'given up', 1799429839038, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken During task with name ''settle'' and id ''e0361704-5eed-663a-8828-9a0c82455af8''', 'turns', 0, 1799429835053, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (29, 'z waiting', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'default', 0, 1799429845985, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (19, 'failed', 'given up', 1799429844384, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'effects', 0, 1799429844205, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (20, 'unknown', 'unknown', 1799429844413, 1, 1, 'ended', NULL, NULL, 'other', 0, 'TimeoutError', 'effects', 0, 1799429844205, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (27, 'backoff', 'open', 1799429847059, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'default', 0, 1799429845985, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (21, 'resolved', 'open', 0, 0, 1, 'ended', NULL, NULL, 'other', 0, NULL, 'effects', 0, 1799429844498, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (23, 'waiting', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'effects', 0, 1799429844562, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (22, 'running', 'open', 0, 1, 1, 'counted', 'host:19015', NULL, 'other', 0, NULL, 'effects', 1, 1799429844535, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (26, 'cancelled', 'cancelled', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'default', 0, 1799429845665, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (28, 'dead', 'open', 0, 1, 1, 'counted', 'host:19071', '/srv/app/.dead.txt.leases-9lnuohrj049tlwa', 'other', 0, NULL, 'default', 0, 1799429845985, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (24, 'done', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, 'default', 0, 1799429845665, '', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (32, 'deposit/@20270108T173727.293971Z-1674f34c2030', 'open', 0, 1, 1, 'counted', 'host:19130', NULL, 'other', 0, NULL, 'tasks', 0, 1799429847295, 'tasks', 'deposit', 'account/ada', 'generated', NULL, NULL, '{"account":"ada","amount":1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (33, 'deposit/@20270108T173727.301477Z-4d77a46ea29e', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'tasks', 0, 1799429847302, 'tasks', 'deposit', 'account/ada', 'generated', NULL, NULL, '{"account":"ada","amount":2}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (34, 'notify/@20270108T173727.387678Z-8e392f854d7d', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, 'hooks', 0, 1799429847392, 'tasks', 'notify', NULL, 'hook', NULL, NULL, '{"name":"deposit/@20270108T173727.256311Z-a08d28450264","state":"given up","reason":"negative","epoch":1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (31, 'deposit/@20270108T173727.256311Z-a08d28450264', 'given up', 1799429847384, 1, 1, 'ended', NULL, NULL, 'other', 0, 'negative', 'tasks', 0, 1799429847282, 'tasks', 'deposit', 'account/ada', 'generated', NULL, NULL, '{"account":"ada","amount":-1}');
INSERT INTO leases_retention VALUES (1, NULL, 5000);
INSERT INTO leases_schedule VALUES ('sweep', 0, NULL, '{"every 60000 ms": 1799429847233}');
INSERT INTO leases_schema VALUES (5);
INSERT INTO leases_turn VALUES ('asked', 'f84dec3acaa8c5ffe836ba1a2b329708', 'asked/1', '', 1, 1799429838758, '', 'stopped', 'msgpack hKR0dXJu2SAwZTYxY2ExZGRlYzY5ZThlY2Y1YTcxMjIzYzNjYjE3ZqlzdXBlcnN0ZXCkODAwMKVzdGVwc5Kd2Shtb2RlbC8zOWE5MjdlYzM3MDU0NzMyZGFhYjY0MzMxMWY1YzU0Ny8w2SBlNmExMDExZmIxNGZlOWY3MmEzZTUzNjZmM2UwNzFiOaRkb25lAQEBAAAA2SBkNWY4YjZlMmZkZWQ4NThjNDYxNzA3OGY2M2UwMTBjMMDZY1siYXBwbGljYXRpb24vanNvbiIsImVBR3JWa3JPeU05TVRpMVdzb3F1VmlwSnJTaFJzbEpLSzhyUFZTakpTRlZJS2MwdHNGSUlLU3BOVmFxTnJRVUFXYWdQY1E9PSIsMjAxXdoBqnsidGljayI6MSwicmVxdWVzdCI6eyJwYXJ0cyI6eyJlYzIxNDk1MDU4NDJkZTg1NTkzMDc4NmNhMzQ0MThlZSI6IjE4OTU3NTQxNWJiMDk5YzI2OTQwY2JiZmNlYzg1YmNlIiwiOWNiZmY5ZDg2NjExN2FlZGI3MzU0M2IwODU4NmQ1YzkiOiJhNTdjYmJmZjRmZDZkNTEwOTBhNGZiOTg0MmY1OGFkMyJ9LCJwbGFjZSI6IjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIiwidGFza19pZHMiOltbIjQzN2IzZGU5NjBjNTdhMjUwMmJhM2U0ZDliZDJiOTBkIiwiYmIwMTc4ZmYxNDY2YzE3NGM4OTg2ODEwZWZmNDgwMjgiXV0sImFuc3dlcl9jb3VudCI6MCwiZW5jbG9zaW5nIjpbXSwicmVmdXNhbHMiOnt9LCJmYWlsdXJlcyI6e30sInRvb2xfbmFtZXMiOnt9LCJzZWNvbmRzIjowLjAxfSwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdfZ3ZIG5vdGUodGV4dD0iZnJvbSB0aGUgZHVtcDogVHJ1ZSIp2SAxZTQyOTA2M2RkNGQ0NjU3MTk5ZDlmMTNhNmY3MjIwZaRkb25lAQEAAAAA2SBkNzQ0OTQ5NWI0MzJlNmRlYTU4MzYwNzhhZDBlNmNhMMDA2gGueyJkaWdlc3RzIjp7InRleHQiOiJkZDE2MGNhZDg5MTMwNjdmMzlkYWI5ZDZiZDRjMTdkNCJ9LCJ0aWNrIjoyLCJpZGVudGl0eSI6IjA5NTUxZWFlNDQzMTZlZDg5NDU0OTVkMzYyMzAzYzE3LzEiLCJwbGFjZSI6IjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIiwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdLCJhY3QiOnsiZW5jbG9zaW5nIjpbXSwidGFzayI6WyJjZWU3YzQ5NjZiM2RjNjliMTU0ZjkxZDcwOTU5N2MwNyIsIjgwMDAiLCJhYmY4MjJhNGI2OTIwNWU4ZGE3MDBhMjFjYWRiMGI1MCJdLCJ0YXNrX2lkcyI6W1siNDM3YjNkZTk2MGM1N2EyNTAyYmEzZTRkOWJkMmI5MGQiLCJiYjAxNzhmZjE0NjZjMTc0Yzg5ODY4MTBlZmY0ODAyOCJdXSwicG9zaXRpb24iOiI0NDE5ZGNhMDY0MGRmNTVhMWZkMzM4ZjFhODk5OWUzMyJ9faVub2Rlc5Gmc2V0dGxl', 1, '');
INSERT INTO leases_turn VALUES ('broken', 'f84dec3acaa8c5ffe836ba1a2b329708', 'broken/1', '', 1, 1799429838922, '', 'running', '', 1, '');
INSERT INTO sink VALUES ('echo', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('forgotten', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('paid', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('paid again', 2, 0, 0, NULL);
INSERT INTO sink VALUES ('marked', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('tool', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('typed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('agent', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('listed', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('asked', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('asked/1', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('broken/1', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('broken', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('crashed', 2, 0, 0, NULL);
INSERT INTO sink VALUES ('uncounted', 1, 0, 0, NULL);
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
INSERT INTO sink VALUES ('deposit/@20270108T173727.256311Z-a08d28450264', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('deposit/@20270108T173727.293971Z-1674f34c2030', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 105, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 34, true);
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
ALTER TABLE ONLY leases_lock
    ADD CONSTRAINT leases_lock_pkey PRIMARY KEY (name);
ALTER TABLE ONLY leases_operation
    ADD CONSTRAINT leases_operation_pkey PRIMARY KEY (id);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_name_key UNIQUE (name);
ALTER TABLE ONLY leases_queue
    ADD CONSTRAINT leases_queue_pkey PRIMARY KEY (number);
ALTER TABLE ONLY leases_retention
    ADD CONSTRAINT leases_retention_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY leases_schedule
    ADD CONSTRAINT leases_schedule_pkey PRIMARY KEY (task);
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
CREATE INDEX leases_operation_name ON leases_operation USING btree (name);
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, lane, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON SEQUENCE leases_event_number_seq TO PUBLIC;
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_retention TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
