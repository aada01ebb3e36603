-- Written at 1799586364185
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
    last_removed text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    CONSTRAINT leases_installation_only_row_check CHECK ((only_row = 1))
);
CREATE TABLE leases_job (
    moved_to_leases_queue bigint
);
CREATE TABLE leases_lock (
    name text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL,
    ttl_ms bigint DEFAULT 0 NOT NULL,
    kept_until bigint DEFAULT 0 NOT NULL,
    profile text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    next_profile text COLLATE pg_catalog."C",
    patience_ms bigint DEFAULT 0 NOT NULL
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
    error_type text COLLATE pg_catalog."C",
    queue text DEFAULT 'default'::text NOT NULL COLLATE pg_catalog."C",
    priority bigint DEFAULT 0 NOT NULL,
    ready_at bigint DEFAULT 0 NOT NULL,
    lane text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    task text COLLATE pg_catalog."C",
    lock_name text COLLATE pg_catalog."C",
    origin text COLLATE pg_catalog."C",
    added_at bigint DEFAULT 0 NOT NULL,
    started_at bigint DEFAULT 0 NOT NULL,
    finished_at bigint DEFAULT 0 NOT NULL,
    unique_key text COLLATE pg_catalog."C",
    parent text COLLATE pg_catalog."C",
    parent_generation text COLLATE pg_catalog."C",
    left_by text COLLATE pg_catalog."C",
    earlier_owners text COLLATE pg_catalog."C",
    progress text COLLATE pg_catalog."C",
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
    queue text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    task text NOT NULL COLLATE pg_catalog."C",
    last_time bigint NOT NULL,
    skipped_time bigint DEFAULT 0 NOT NULL,
    named_until bigint DEFAULT 0 NOT NULL,
    job text COLLATE pg_catalog."C",
    versions text NOT NULL COLLATE pg_catalog."C",
    created_at bigint DEFAULT 0 NOT NULL,
    expression text DEFAULT ''::text NOT NULL COLLATE pg_catalog."C",
    timezone text COLLATE pg_catalog."C",
    next_time bigint DEFAULT 0 NOT NULL,
    skipped_by text COLLATE pg_catalog."C",
    skipped_since bigint DEFAULT 0 NOT NULL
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
CREATE TABLE leases_worker (
    token text NOT NULL COLLATE pg_catalog."C",
    owner text NOT NULL COLLATE pg_catalog."C",
    version text NOT NULL COLLATE pg_catalog."C",
    slots bigint NOT NULL,
    started_at bigint NOT NULL,
    seen_at bigint NOT NULL,
    is_draining bigint NOT NULL,
    queues text NOT NULL COLLATE pg_catalog."C",
    tasks text COLLATE pg_catalog."C"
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
INSERT INTO checkpoint_blobs VALUES ('asked', '', '__start__', '00000000000000000000000000000001.0.7030533846234581', 'msgpack', '\x81a76f7574636f6d65a0');
INSERT INTO checkpoint_blobs VALUES ('broken', '', '__start__', '00000000000000000000000000000001.0.6600089947163068', 'msgpack', '\x81a76f7574636f6d65a0');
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
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20cf69-2130-6da5-bfff-b76f49e71671', '6ff004b9-c02a-42d8-57f1-560b4d993656', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20cf69-2130-6da5-bfff-b76f49e71671', '6ff004b9-c02a-42d8-57f1-560b4d993656', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f20cf69-2141-69dc-8000-08c5a817852b', 'f72cd9bc-7b20-f9fe-0181-663521a7528a', -3, '__interrupt__', 'msgpack', '\x91c7600293af6c616e6767726170682e7479706573a9496e7465727275707483a576616c7565a7526566756e643fa26964d9203436316531636133646466626239326638313731366334646331376263623266af726573706f6e73655f736368656d61c0', '~__pregel_pull, settle');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20cf69-23b3-64b0-bfff-04134550a236', 'bcfa7bd1-4c3b-0657-4771-b9bc44ae25f5', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20cf69-23b3-64b0-bfff-04134550a236', 'bcfa7bd1-4c3b-0657-4771-b9bc44ae25f5', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f20cf69-23be-6200-8000-4bf69a3a74d7', '75ba4f10-7d4b-f408-33b2-978f2767dc00', -1, '__error__', 'msgpack', '\xb652756e74696d654572726f72282762726f6b656e2729', '~__pregel_pull, settle');
INSERT INTO checkpoints VALUES ('asked', '', '1f20cf69-2130-6da5-bfff-b76f49e71671', NULL, NULL, '{"v": 4, "id": "1f20cf69-2130-6da5-bfff-b76f49e71671", "ts": "2027-01-10T13:05:55.411676+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.7030533846234581"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "03717f81fc918600cc4c5e1019651b83"}');
INSERT INTO checkpoints VALUES ('asked', '', '1f20cf69-2141-69dc-8000-08c5a817852b', '1f20cf69-2130-6da5-bfff-b76f49e71671', NULL, '{"v": 4, "id": "1f20cf69-2141-69dc-8000-08c5a817852b", "ts": "2027-01-10T13:05:55.418508+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.7030533846234581"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.16284883925199434", "__start__": "00000000000000000000000000000002.0.16284883925199434", "branch:to:settle": "00000000000000000000000000000002.0.16284883925199434"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "03717f81fc918600cc4c5e1019651b83"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f20cf69-23b3-64b0-bfff-04134550a236', NULL, NULL, '{"v": 4, "id": "1f20cf69-23b3-64b0-bfff-04134550a236", "ts": "2027-01-10T13:05:55.674830+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.6600089947163068"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "402de71ff1409cfdd3b2c7dd0b1e3438"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f20cf69-23be-6200-8000-4bf69a3a74d7', '1f20cf69-23b3-64b0-bfff-04134550a236', NULL, '{"v": 4, "id": "1f20cf69-23be-6200-8000-4bf69a3a74d7", "ts": "2027-01-10T13:05:55.679238+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.6600089947163068"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.9305317948716685", "__start__": "00000000000000000000000000000002.0.9305317948716685", "branch:to:settle": "00000000000000000000000000000002.0.9305317948716685"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "402de71ff1409cfdd3b2c7dd0b1e3438"}');
INSERT INTO lease VALUES ('echo', 'host:7913', 1, 1799586375987, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('paid', 'host:7921', 1, 0, NULL);
INSERT INTO lease VALUES ('paid again', 'host:7921', 2, 0, NULL);
INSERT INTO lease VALUES ('marked', 'host:7934', 1, 0, NULL);
INSERT INTO lease VALUES ('tool', 'host:7944', 1, 0, NULL);
INSERT INTO lease VALUES ('typed', 'host:7948', 1, 0, NULL);
INSERT INTO lease VALUES ('agent', 'host:7952', 1, 0, NULL);
INSERT INTO lease VALUES ('listed', 'host:7956', 1, 0, NULL);
INSERT INTO lease VALUES ('asked', 'turn be3d2cd96e662b7b06e240a76cf7f3e2/1 on host:7960', 1, 0, NULL);
INSERT INTO lease VALUES ('asked/1', 'host:7960', 1, 1799586383490, 'done');
INSERT INTO lease VALUES ('broken', 'turn 692a86734001a1587be23dc6c3d0aaca/1 on host:7960', 1, 0, NULL);
INSERT INTO lease VALUES ('broken/1', 'host:7960', 1, 0, NULL);
INSERT INTO lease VALUES ('crashed', 'host:7983', 2, 1799586359821, NULL);
INSERT INTO lease VALUES ('uncounted', 'host:7993', 1, 1799586959421, NULL);
INSERT INTO lease VALUES ('sent', 'host:8001', 1, 1799586389934, 'done');
INSERT INTO lease VALUES ('failed', 'host:8001', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:8001', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:8001', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:8001', 1, 1799586960176, NULL);
INSERT INTO lease VALUES ('once', 'host:8011', 1, 1799586390567, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:8011', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:8011', 1, 1799586390699, 'done');
INSERT INTO lease VALUES ('given up', 'host:8011', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:8011', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:8011', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:8011', 1, 1799586960858, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:8011', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:8011', 1, 1799586960869, NULL);
INSERT INTO lease VALUES ('deposit/@20270110T130601.307096Z-413551525b09', 'host:8022', 1, 0, NULL);
INSERT INTO lease VALUES ('deposit/@20270110T130601.332253Z-734b64cd173f', 'host:8022', 1, 1799586961404, NULL);
INSERT INTO lease VALUES ('parent', 'host:8027', 1, 1799586961846, NULL);
INSERT INTO lease VALUES ('reindex/@20270110T130603.614752Z-a93f8c24011c', 'host:8038', 1, 1799586963977, NULL);
INSERT INTO leases_effect VALUES ('marked', 'mail', '553434846e95f919ae6b1530974e73ec', 'done', 1, 1, 0, 0, 0, 1, '8739436b167bbc878244ea055382e8b8', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["marked","mail"]');
INSERT INTO leases_effect VALUES ('marked', 'refund', '6ff15f51a35cd67638fc98aa60ee70cd', 'done', 1, 1, 0, 0, 0, 1, '094e39ba410a88a97ac85b9a108e6e37', '{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["marked","refund"]');
INSERT INTO leases_effect VALUES ('tool', 'send(to="ada")', '4c27eb55041ecfc72e4c4f0a6b641c4a', 'done', 2, 2, 0, 0, 0, 1, '9e00144f808c231f13096d90fe184ea0', '{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '"sent"');
INSERT INTO leases_effect VALUES ('typed', 'send(to="ada")', '8c150e2c8e71fc5c19b859c939089fd6', 'done', 2, 2, 0, 0, 0, 1, 'b2d669bd8d381ca537911ac0eb9e75b0', '{"digests":{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},"refusals":[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]]],"result_type":"Letter","details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"},"tick":10,"identity":"d880def5a36d3c36bbaa458dc03c458d/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '{"lines":["sent"]}');
INSERT INTO leases_effect VALUES ('agent', 'model/4bb4c7057f6b2b040563ce1cee67e778/0', '87a8d56395cba0cda6ecc7fe1248ab85', 'done', 1, 1, 1, 0, 0, 1, '6e9c382f368b0d0bdfddf2fa73ef11d7', '{"tick":5,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02}}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('agent', 'act()', '88ae2b320841591ae51dec1048091d9c', 'done', 1, 1, 0, 0, 0, 1, 'c44dc32265e0bf4805e75385fa7c4382', '{"digests":{"call":"06ac2a64a0644254ede69d71b428eb9b"},"tick":10,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["agent","from the dump: True"]');
INSERT INTO leases_effect VALUES ('listed', 'model/af1f7357df07a83e61fa60310ff92e9a/0', '860fbb1d2119c8ff75c98fd156a6313d', 'done', 1, 1, 1, 0, 0, 1, 'bcb9ee8474f2fbd2eb1c3f49060dce58', '{"tick":5,"request":{"parts":{},"place":"5065e20ae1c75b10651f662e02f51ca7","task_ids":[],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02}}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('listed', 'act()', '9872fdb01e8f5e0bbedd18fb1ee188c0', 'done', 1, 1, 0, 0, 0, 1, '47a2611df2bc1d0070bf366b3433ffba', '{"digests":{"call":"68c4715516f19bd843b6db8f25b18728"},"tick":12,"identity":"8a52721dfb56fa5993d219f2deed2067/1","act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["listed","from the dump: True"]');
INSERT INTO leases_effect VALUES ('asked/1', 'model/39a927ec37054732daab643311f5c547/0', '8fc051a14b5efea8171eaa27bc33f1c8', 'done', 1, 1, 1, 0, 0, 1, '8ed744d01e5006623246e175d7113c9d', '{"tick":13,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"1c41214ebe2c61efb8c8b4d97e364c0c","task_ids":[["59806d2b952860c5521f9a90471c634a","6dd558fb329feaf8bce3a845fa8995ea"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.02},"marks":["c66790da 8000 910b44ba"]}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('asked/1', 'note(text="from the dump: True")', '48709a0632a8010b07c7c4bafd045d2b', 'done', 1, 1, 0, 0, 0, 1, '3e784eec4ea88a65bb919a3ca7031cc6', '{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":18,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"],"act":{"enclosing":[],"task":["cee7c4966b3dc69b154f91d709597c07","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["59806d2b952860c5521f9a90471c634a","6dd558fb329feaf8bce3a845fa8995ea"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}', NULL, NULL);
INSERT INTO leases_effect VALUES ('broken/1', 'model/4a543f45f3a6a026fc07dc75250a6fee/0', 'ee78426260cd931e0d648751d5a10ce0', 'done', 1, 1, 1, 0, 0, 1, 'a0e664f4c8def3e1655dfcaec3a8770a', '{"tick":36,"request":{"parts":{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"place":"9aad0ac57b9fd97a4825f9e352290cf8","task_ids":[["7bb3c8998082f888c4416e15c19a1f4a","202a9e48a0cd37a69850a7913758fc83"]],"answer_count":0,"enclosing":[],"refusals":{},"failures":{},"tool_names":{},"seconds":0.01},"marks":["f526795c 8000 910b44ba"]}', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('broken/1', 'note(text="from the dump: True")', '448cb8dea6b997f81258f6b60626698f', 'done', 1, 1, 0, 0, 0, 1, '37dc1289d9a2c199230becc4c76611e5', '{"digests":{"text":"dd160cad8913067f39dab9d6bd4c17d4"},"tick":41,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"],"act":{"enclosing":[],"task":["986dd01b6d5824783b1540e8173db42a","8000","abf822a4b69205e8da700a21cadb0b50"],"task_ids":[["7bb3c8998082f888c4416e15c19a1f4a","202a9e48a0cd37a69850a7913758fc83"]],"position":"4419dca0640df55a1fd338f1a8999e33"}}', NULL, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', 'c56827b889b0448be8a5f8ad304b7ec2', 'done', 1, 1, 0, 0, 0, 1, '54abc831e38eaffae0d8af71ff7982ba', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', '6a6668b452f47d2d47ebeae655ef1281', 'done', 1, 1, 0, 0, 0, 1, 'c195fa4ae43634412024928d97368f04', '{"tick":7,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', '9dbfd15e39230e98e1f023d5795dd31c', 'open', 1, 1, 0, 0, 0, 1, '87c87f598d882ff329a7cd531838aea8', '{"tick":11,"act":{"enclosing":[],"task":null,"task_ids":[]}}', 'TimeoutError', NULL);
INSERT INTO leases_effect VALUES ('resolved', 'mail', '8d8e0773e51d186873683b9837740a57', 'done', 1, 1, 0, 0, 1, 1, 'operator', '{"tick":15,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '"found"');
INSERT INTO leases_effect VALUES ('running', 'mail', 'd12ab6698addc9eda1a29bd7310aba55', 'done', 1, 1, 0, 0, 0, 1, 'e6dab3b28d3dfc008ed8c8842ce34a06', '{"tick":19,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["running","mail"]');
INSERT INTO leases_effect VALUES ('deposit/@20270110T130601.332253Z-734b64cd173f', 'pay', '5641b2cf81fde19d0023dc68b8e0d1a1', 'done', 1, 1, 0, 0, 0, 1, 'a1bc47e69deab45b1ee141c3bb35d90d', '{"tick":3,"act":{"enclosing":[],"task":null,"task_ids":[]}}', NULL, '["pay",1]');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799586345194, '', 0, 'host:7911', 'retention_changed', 'events are kept for 30d, up to a total of 5,000');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799586345987, 'echo', 1, 'host:7913', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799586345999, 'echo', 1, 'host:7913', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799586345999, 'forgotten', 1, 'host:7913', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799586346011, 'forgotten', 1, 'host:7913', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799586346075, 'forgotten', 0, 'host:7913', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799586347000, 'paid', 1, 'host:7921', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799586347076, 'paid', 1, 'host:7921', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799586347076, 'paid', 1, 'host:7921', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799586347076, 'paid again', 1, 'host:7921', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799586347115, 'paid again', 1, 'host:7921', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799586347115, 'paid again', 1, 'host:7921', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799586347177, 'paid again', 0, 'host:7921', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799586347252, 'paid again', 2, 'host:7921', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799586347290, 'paid again', 2, 'host:7921', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799586347290, 'paid again', 2, 'host:7921', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799586348133, 'marked', 1, 'host:7934', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799586348153, 'marked', 1, 'host:7934', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799586348158, 'marked', 1, 'host:7934', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799586348162, 'marked', 1, 'host:7934', 'effect_started', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799586348167, 'marked', 1, 'host:7934', 'effect_done', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (22, 1799586348207, 'marked', 1, 'host:7934', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
    ~~~~~~~~~^^^^^^
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (23, 1799586348207, 'marked', 1, 'host:7934', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (24, 1799586349038, 'tool', 1, 'host:7944', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (25, 1799586349249, 'tool', 1, 'host:7944', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (26, 1799586349253, 'tool', 1, 'host:7944', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (27, 1799586349264, 'tool', 1, 'host:7944', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (28, 1799586349272, 'tool', 1, 'host:7944', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (29, 1799586349306, 'tool', 1, 'host:7944', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 316, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (30, 1799586349306, 'tool', 1, 'host:7944', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (31, 1799586350179, 'typed', 1, 'host:7948', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (32, 1799586350396, 'typed', 1, 'host:7948', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (33, 1799586350400, 'typed', 1, 'host:7948', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (34, 1799586350413, 'typed', 1, 'host:7948', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (35, 1799586350425, 'typed', 1, 'host:7948', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (36, 1799586350462, 'typed', 1, 'host:7948', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 316, in call_tool
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (37, 1799586350462, 'typed', 1, 'host:7948', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (38, 1799586351383, 'agent', 1, 'host:7952', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (39, 1799586351506, 'agent', 1, 'host:7952', 'effect_started', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (40, 1799586351512, 'agent', 1, 'host:7952', 'effect_done', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (41, 1799586351518, 'agent', 1, 'host:7952', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (42, 1799586351524, 'agent', 1, 'host:7952', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (43, 1799586351559, 'agent', 1, 'host:7952', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 353, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (44, 1799586351559, 'agent', 1, 'host:7952', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (45, 1799586352411, 'listed', 1, 'host:7956', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (46, 1799586352517, 'listed', 1, 'host:7956', 'effect_started', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (47, 1799586352523, 'listed', 1, 'host:7956', 'effect_done', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (48, 1799586352530, 'listed', 1, 'host:7956', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (49, 1799586352536, 'listed', 1, 'host:7956', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (50, 1799586352569, 'listed', 1, 'host:7956', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 353, in run_agent
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (51, 1799586352569, 'listed', 1, 'host:7956', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (52, 1799586353490, 'asked/1', 1, 'host:7960', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (53, 1799586355495, 'asked/1', 1, 'host:7960', 'effect_started', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (54, 1799586355502, 'asked/1', 1, 'host:7960', 'effect_done', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (55, 1799586355534, 'asked/1', 1, 'host:7960', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (56, 1799586355539, 'asked/1', 1, 'host:7960', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (57, 1799586355573, 'asked/1', 1, 'host:7960', 'succeeded', 'in 2s');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (58, 1799586355573, 'broken/1', 1, 'host:7960', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (59, 1799586355719, 'broken/1', 1, 'host:7960', 'effect_started', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (60, 1799586355725, 'broken/1', 1, 'host:7960', 'effect_done', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (61, 1799586355733, 'broken/1', 1, 'host:7960', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (62, 1799586355737, 'broken/1', 1, 'host:7960', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (63, 1799586356028, 'broken/1', 1, 'host:7960', 'failed', 'RuntimeError: broken During task with name ''settle'' and id ''75ba4f10-7d4b-f408-33b2-978f2767dc00''Traceback (most recent call last):
  File "/srv/app/old_programs.py", line 407, in run_turn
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
  File "/srv/app/old_programs.py", line 400, in settle
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken
During task with name ''settle'' and id ''75ba4f10-7d4b-f408-33b2-978f2767dc00''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (64, 1799586356028, 'broken/1', 1, 'host:7960', 'given_up', 'RuntimeError: broken During task with name ''settle'' and id ''75ba4f10-7d4b-f408-33b2-978f2767dc00''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (65, 1799586357788, 'crashed', 1, 'host:7979', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (66, 1799586358821, 'crashed', 2, 'host:7983', 'taken_over', 'from host:7979, whose lease expired 33ms earlier');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (67, 1799586359421, 'uncounted', 1, 'host:7993', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (68, 1799586359934, 'sent', 1, 'host:8001', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (69, 1799586359945, 'sent', 1, 'host:8001', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (70, 1799586359948, 'sent', 1, 'host:8001', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (71, 1799586359950, 'sent', 1, 'host:8001', 'succeeded', 'in 9ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (72, 1799586359950, 'failed', 1, 'host:8001', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (73, 1799586359959, 'failed', 1, 'host:8001', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (74, 1799586359962, 'failed', 1, 'host:8001', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (75, 1799586359999, 'failed', 1, 'host:8001', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
    ~~~~~~~~~~~~~~~~~~^^
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (76, 1799586359999, 'failed', 1, 'host:8001', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (77, 1799586359999, 'unknown', 1, 'host:8001', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (78, 1799586360015, 'unknown', 1, 'host:8001', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (79, 1799586360033, 'unknown', 1, 'host:8001', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (80, 1799586360033, 'unknown', 1, 'host:8001', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (81, 1799586360033, 'resolved', 1, 'host:8001', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (82, 1799586360046, 'resolved', 1, 'host:8001', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (83, 1799586360052, 'resolved', 1, 'host:8001', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (84, 1799586360052, 'resolved', 1, 'host:8001', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (85, 1799586360103, 'resolved', 1, 'host:8001', 'resolved', 'step ''mail'', attempt 1: it took effect');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (86, 1799586360176, 'running', 1, 'host:8001', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (87, 1799586360187, 'running', 1, 'host:8001', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (88, 1799586360190, 'running', 1, 'host:8001', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (89, 1799586360567, 'once', 1, 'host:8011', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (90, 1799586360584, 'once', 1, 'host:8011', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (91, 1799586360645, 'cancelled', 0, 'host:8011', 'cancelled', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (92, 1799586360699, 'done', 1, 'host:8011', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (93, 1799586360727, 'done', 1, 'host:8011', 'succeeded', 'published done.txt in 13ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (94, 1799586360727, 'given up', 1, 'host:8011', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (95, 1799586360779, 'given up', 1, 'host:8011', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (96, 1799586360779, 'given up', 1, 'host:8011', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (97, 1799586360842, 'backoff', 1, 'host:8011', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (98, 1799586360858, 'backoff', 1, 'host:8011', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (99, 1799586360858, 'dead', 1, 'host:8011', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (100, 1799586361377, 'deposit/@20270110T130601.307096Z-413551525b09', 1, 'host:8022', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (101, 1799586361389, 'deposit/@20270110T130601.307096Z-413551525b09', 1, 'host:8022', 'failed', 'negative');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (102, 1799586361389, 'deposit/@20270110T130601.307096Z-413551525b09', 1, 'host:8022', 'given_up', 'negative');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (103, 1799586361404, 'deposit/@20270110T130601.332253Z-734b64cd173f', 1, 'host:8022', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (104, 1799586361413, 'deposit/@20270110T130601.332253Z-734b64cd173f', 1, 'host:8022', 'effect_started', 'step ''pay'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (105, 1799586361416, 'deposit/@20270110T130601.332253Z-734b64cd173f', 1, 'host:8022', 'effect_done', 'step ''pay'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (106, 1799586361846, 'parent', 1, 'host:8027', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (107, 1799586363977, 'reindex/@20270110T130603.614752Z-a93f8c24011c', 1, 'host:8038', 'started', '');
INSERT INTO leases_fence VALUES ('paid', 3687219979105171493);
INSERT INTO leases_fence VALUES ('paid again', 4033352733953200807);
INSERT INTO leases_fence VALUES ('asked', 305725733060211150);
INSERT INTO leases_fence VALUES ('broken', 3254551742776107106);
INSERT INTO leases_generation VALUES ('forgotten', '879f85311d7a6455ea3fb7c5670476ea');
INSERT INTO leases_generation VALUES ('paid again', 'ce042efc5a3eda7b29839b57dfa1cd9f');
INSERT INTO leases_installation VALUES (1, 'ff23d0845359b21e1891256f0f4b04b1', '');
INSERT INTO leases_lock VALUES ('account/ada', 'deposit/@20270110T130601.332253Z-734b64cd173f', 1, 600000, 0, '3709170ae9467ded', NULL, 0);
INSERT INTO leases_lock VALUES ('unique reindex 3ff2ccfa5735bb13162a93472e2ba59a', 'reindex/@20270110T130603.614752Z-a93f8c24011c', 1, 600000, 0, '02eb8860406a615d', NULL, 0);
INSERT INTO leases_operation VALUES ('f1f1e92544f0d70d63e3f435f6f1dbc5', 'ff23d0845359b21e1891256f0f4b04b1', 'paid', '', 'payment', 1799586347034);
INSERT INTO leases_operation VALUES ('1dd27837f0fe8b0970885004ebf4f77b', 'ff23d0845359b21e1891256f0f4b04b1', 'paid again', '', 'payment', 1799586347107);
INSERT INTO leases_operation VALUES ('9a6a20ffe9929d84b112bf73d988bbcb', 'ff23d0845359b21e1891256f0f4b04b1', 'paid again', 'ce042efc5a3eda7b29839b57dfa1cd9f', 'payment', 1799586347284);
INSERT INTO leases_operation VALUES ('03717f81fc918600cc4c5e1019651b83', 'ff23d0845359b21e1891256f0f4b04b1', 'asked/1', '', 'turn of asked', 1799586355383);
INSERT INTO leases_operation VALUES ('402de71ff1409cfdd3b2c7dd0b1e3438', 'ff23d0845359b21e1891256f0f4b04b1', 'broken/1', '', 'turn of broken', 1799586355647);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (12, 'listed', 'given up', 1799586352569, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'agents', 0, 1799586352366, '', NULL, NULL, NULL, 1799586352366, 1799586352411, 1799586352569, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'payloads', 0, 1799586345938, '', NULL, NULL, NULL, 1799586345938, 1799586345987, 1799586345999, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799586946108, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'payloads', 0, 1799586346108, '', NULL, NULL, NULL, 1799586346108, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'payloads', 3, 1799586346133, '', NULL, NULL, NULL, 1799586346133, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (20, 'unknown', 'unknown', 1799586360033, 1, 1, 'ended', NULL, NULL, 'other', 0, 'TimeoutError', 'TimeoutError', 'effects', 0, 1799586359895, '', NULL, NULL, NULL, 1799586359895, 1799586359999, 1799586360033, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'paid', 'given up', 1799586347076, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'operations', 0, 1799586346950, '', NULL, NULL, NULL, 1799586346950, 1799586347000, 1799586347076, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (13, 'asked/1', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'turns', 0, 1799586353436, '', NULL, NULL, NULL, 1799586353436, 1799586353490, 1799586355573, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '""', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'paid again', 'given up', 1799586347290, 1, 2, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'operations', 0, 1799586347215, '', NULL, NULL, NULL, 1799586347215, 1799586347252, 1799586347290, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'marked', 'given up', 1799586348207, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'marks', 0, 1799586348078, '', NULL, NULL, NULL, 1799586348078, 1799586348133, 1799586348207, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (14, 'broken/1', 'given up', 1799586356028, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken During task with name ''settle'' and id ''75ba4f10-7d4b-f408-33b2-978f2767dc00''', 'RuntimeError', 'turns', 0, 1799586353436, '', NULL, NULL, NULL, 1799586353436, 1799586355573, 1799586356028, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'tool', 'given up', 1799586349306, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'tools', 0, 1799586348987, '', NULL, NULL, NULL, 1799586348987, 1799586349038, 1799586349306, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'typed', 'given up', 1799586350462, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'tools', 0, 1799586350133, '', NULL, NULL, NULL, 1799586350133, 1799586350179, 1799586350462, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (31, 'deposit/@20270110T130601.307096Z-413551525b09', 'given up', 1799586361389, 1, 1, 'ended', NULL, NULL, 'other', 0, 'negative', 'leasekit.errors.GiveUp', 'tasks', 0, 1799586361328, 'tasks', 'deposit', 'account/ada', 'generated', 1799586361328, 1799586361377, 1799586361389, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"account":"ada","amount":-1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'agent', 'given up', 1799586351559, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'agents', 0, 1799586351328, '', NULL, NULL, NULL, 1799586351328, 1799586351383, 1799586351559, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (15, 'crashed', 'open', 1799586362821, 2, 2, 'counted', 'host:7983', NULL, 'worker died', 0, 'its worker died', NULL, 'crashed', 0, 1799586357736, '', NULL, NULL, NULL, 1799586357736, 1799586358821, 0, NULL, NULL, NULL, NULL, 'host:7979', NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (21, 'resolved', 'open', 0, 0, 1, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'effects', 0, 1799586360103, '', NULL, NULL, NULL, 1799586359895, 1799586360033, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (17, 'uncounted', 'open', 0, 0, 1, 'uncounted', NULL, NULL, 'other', 0, NULL, NULL, 'uncounted', 0, 1799586359377, '', NULL, NULL, NULL, 1799586359377, 1799586359421, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (23, 'waiting', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'effects', 0, 1799586360150, '', NULL, NULL, NULL, 1799586360150, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (18, 'sent', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'effects', 0, 1799586359895, '', NULL, NULL, NULL, 1799586359895, 1799586359934, 1799586359950, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (22, 'running', 'open', 0, 1, 1, 'counted', 'host:8001', NULL, 'other', 0, NULL, NULL, 'effects', 1, 1799586360130, '', NULL, NULL, NULL, 1799586360130, 1799586360176, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (27, 'backoff', 'open', 1799586361858, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'default', 0, 1799586360812, '', NULL, NULL, NULL, 1799586360812, 1799586360842, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (19, 'failed', 'given up', 1799586359999, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'effects', 0, 1799586359895, '', NULL, NULL, NULL, 1799586359895, 1799586359950, 1799586359999, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (28, 'dead', 'open', 0, 1, 1, 'counted', 'host:8011', '/srv/app/.dead.txt.leases-9loxn8rqxtw5cnx', 'other', 0, NULL, NULL, 'default', 0, 1799586360812, '', NULL, NULL, NULL, 1799586360812, 1799586360858, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (26, 'cancelled', 'cancelled', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'default', 0, 1799586360607, '', NULL, NULL, NULL, 1799586360607, 0, 1799586360645, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (24, 'done', 'done', 0, 1, 1, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'default', 0, 1799586360607, '', NULL, NULL, NULL, 1799586360607, 1799586360699, 1799586360727, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (25, 'given up', 'given up', 1799586360779, 1, 1, 'ended', NULL, NULL, 'other', 0, 'RuntimeError: broken', 'RuntimeError', 'default', 0, 1799586360607, '', NULL, NULL, NULL, 1799586360607, 1799586360727, 1799586360779, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (30, 'a waiting é', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'default', 0, 1799586360812, '', NULL, NULL, NULL, 1799586360812, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (29, 'z waiting', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'default', 0, 1799586360812, '', NULL, NULL, NULL, 1799586360812, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (33, 'deposit/@20270110T130601.335035Z-82fede4adedd', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'tasks', 0, 1799586361335, 'tasks', 'deposit', 'account/ada', 'generated', 1799586361335, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"account":"ada","amount":2}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (32, 'deposit/@20270110T130601.332253Z-734b64cd173f', 'open', 0, 1, 1, 'counted', 'host:8022', NULL, 'other', 0, NULL, NULL, 'tasks', 0, 1799586361333, 'tasks', 'deposit', 'account/ada', 'generated', 1799586361333, 1799586361404, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"account":"ada","amount":1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (34, 'notify/@20270110T130601.392091Z-4dc18621668f', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'hooks', 0, 1799586361394, 'tasks', 'notify', NULL, 'hook', 1799586361394, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"name":"deposit/@20270110T130601.307096Z-413551525b09","state":"given up","reason":"negative","epoch":1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (36, 'resize/@20270110T130601.770000Z-850c8a843c82e0cab99ea7b7', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'children', 0, 1799586361864, 'tasks', 'resize', NULL, 'generated', 1799586361864, 0, 0, NULL, 'parent', '', NULL, NULL, NULL, NULL, NULL, '{"photo":1}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (35, 'parent', 'open', 0, 1, 1, 'counted', 'host:8027', NULL, 'other', 0, NULL, NULL, 'parents', 0, 1799586361770, 'tasks', 'resize_all', NULL, NULL, 1799586361770, 1799586361846, 0, NULL, NULL, NULL, NULL, NULL, '{"epoch": 1, "done": 1, "total": 2, "note": "resized \u00e9"}', NULL, NULL, '{}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (37, 'reindex/@20270110T130603.614752Z-a93f8c24011c', 'open', 0, 1, 1, 'counted', 'host:8038', NULL, 'other', 0, NULL, NULL, 'unique', 0, 1799586363885, 'tasks', 'reindex', 'unique reindex 3ff2ccfa5735bb13162a93472e2ba59a', 'generated', 1799586363885, 1799586363977, 0, '3ff2ccfa5735bb13162a93472e2ba59a', NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"page":7}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (39, 'reindex/@20270110T130603.892089Z-a01c67f652ed', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'unique', 0, 1799586363892, 'absorbed by reindex/@20270110T130603.614752Z-a93f8c24011c', 'reindex', 'unique reindex 3ff2ccfa5735bb13162a93472e2ba59a', 'generated', 1799586363892, 0, 0, '3ff2ccfa5735bb13162a93472e2ba59a', NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"page":7}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (38, 'reindex/@20270110T130603.889286Z-165c0c8762a5', 'open', 0, 0, 0, 'ended', NULL, NULL, 'other', 0, NULL, NULL, 'unique', 0, 1799586363890, 'absorbed by reindex/@20270110T130603.614752Z-a93f8c24011c', 'reindex', 'unique reindex 3ff2ccfa5735bb13162a93472e2ba59a', 'generated', 1799586363890, 0, 0, '3ff2ccfa5735bb13162a93472e2ba59a', NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"page":7}');
INSERT INTO leases_retention VALUES (1, NULL, 5000);
INSERT INTO leases_schedule VALUES ('schedule', 'sweep', 0, 0, 0, NULL, '{"every 60000 ms": 1799586361287}', 1799586361287, 'every 1m', NULL, 1799586420000, NULL, 0);
INSERT INTO leases_schema VALUES (6);
INSERT INTO leases_turn VALUES ('asked', 'ff23d0845359b21e1891256f0f4b04b1', 'asked/1', '', 1, 1799586355383, '', 'stopped', 'msgpack hKR0dXJu2SAwMzcxN2Y4MWZjOTE4NjAwY2M0YzVlMTAxOTY1MWI4M6lzdXBlcnN0ZXCkODAwMKVzdGVwc5Kd2Shtb2RlbC8zOWE5MjdlYzM3MDU0NzMyZGFhYjY0MzMxMWY1YzU0Ny8w2SA4ZmMwNTFhMTRiNWVmZWE4MTcxZWFhMjdiYzMzZjFjOKRkb25lAQEBAAAA2SA4ZWQ3NDRkMDFlNTAwNjYyMzI0NmUxNzVkNzExM2M5ZMDZY1siYXBwbGljYXRpb24vanNvbiIsImVBR3JWa3JPeU05TVRpMVdzb3F1VmlwSnJTaFJzbEpLSzhyUFZTakpTRlZJS2MwdHNGSUlLU3BOVmFxTnJRVUFXYWdQY1E9PSIsMjAxXdoBqnsidGljayI6MSwicmVxdWVzdCI6eyJwYXJ0cyI6eyJlYzIxNDk1MDU4NDJkZTg1NTkzMDc4NmNhMzQ0MThlZSI6IjE4OTU3NTQxNWJiMDk5YzI2OTQwY2JiZmNlYzg1YmNlIiwiOWNiZmY5ZDg2NjExN2FlZGI3MzU0M2IwODU4NmQ1YzkiOiJhNTdjYmJmZjRmZDZkNTEwOTBhNGZiOTg0MmY1OGFkMyJ9LCJwbGFjZSI6IjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIiwidGFza19pZHMiOltbIjU5ODA2ZDJiOTUyODYwYzU1MjFmOWE5MDQ3MWM2MzRhIiwiNmRkNTU4ZmIzMjlmZWFmOGJjZTNhODQ1ZmE4OTk1ZWEiXV0sImFuc3dlcl9jb3VudCI6MCwiZW5jbG9zaW5nIjpbXSwicmVmdXNhbHMiOnt9LCJmYWlsdXJlcyI6e30sInRvb2xfbmFtZXMiOnt9LCJzZWNvbmRzIjowLjAyfSwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdfZ3ZIG5vdGUodGV4dD0iZnJvbSB0aGUgZHVtcDogVHJ1ZSIp2SA0ODcwOWEwNjMyYTgwMTBiMDdjN2M0YmFmZDA0NWQyYqRkb25lAQEAAAAA2SAzZTc4NGVlYzRlYTg4YTY1YmI5MTlhM2NhNzAzMWNjNsDA2gGueyJkaWdlc3RzIjp7InRleHQiOiJkZDE2MGNhZDg5MTMwNjdmMzlkYWI5ZDZiZDRjMTdkNCJ9LCJ0aWNrIjoyLCJpZGVudGl0eSI6IjA5NTUxZWFlNDQzMTZlZDg5NDU0OTVkMzYyMzAzYzE3LzEiLCJwbGFjZSI6IjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIiwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdLCJhY3QiOnsiZW5jbG9zaW5nIjpbXSwidGFzayI6WyJjZWU3YzQ5NjZiM2RjNjliMTU0ZjkxZDcwOTU5N2MwNyIsIjgwMDAiLCJhYmY4MjJhNGI2OTIwNWU4ZGE3MDBhMjFjYWRiMGI1MCJdLCJ0YXNrX2lkcyI6W1siNTk4MDZkMmI5NTI4NjBjNTUyMWY5YTkwNDcxYzYzNGEiLCI2ZGQ1NThmYjMyOWZlYWY4YmNlM2E4NDVmYTg5OTVlYSJdXSwicG9zaXRpb24iOiI0NDE5ZGNhMDY0MGRmNTVhMWZkMzM4ZjFhODk5OWUzMyJ9faVub2Rlc5Gmc2V0dGxl', 1, '');
INSERT INTO leases_turn VALUES ('broken', 'ff23d0845359b21e1891256f0f4b04b1', 'broken/1', '', 1, 1799586355647, '', 'running', '', 1, '');
INSERT INTO leases_worker VALUES ('134bb9a4259018ac1b25e9b6e2109cca', 'host:8027', '0.29.0', 1, 1799586361806, 1799586363357, 0, '["parents"]', '["reindex", "resize", "resize_all"]');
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
INSERT INTO sink VALUES ('deposit/@20270110T130601.307096Z-413551525b09', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('deposit/@20270110T130601.332253Z-734b64cd173f', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('parent', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('reindex/@20270110T130603.614752Z-a93f8c24011c', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_event_number_seq', 107, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 39, true);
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
    ADD CONSTRAINT leases_schedule_pkey PRIMARY KEY (queue, task);
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY leases_turn
    ADD CONSTRAINT leases_turn_pkey PRIMARY KEY (thread_id);
ALTER TABLE ONLY leases_worker
    ADD CONSTRAINT leases_worker_pkey PRIMARY KEY (token);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX checkpoint_blobs_thread_id_idx ON checkpoint_blobs USING btree (thread_id);
CREATE INDEX checkpoint_writes_thread_id_idx ON checkpoint_writes USING btree (thread_id);
CREATE INDEX checkpoints_thread_id_idx ON checkpoints USING btree (thread_id);
CREATE INDEX leases_effect_open ON leases_effect USING btree (name) WHERE (state = 'open'::text);
CREATE INDEX leases_event_name ON leases_event USING btree (substr(name, 1, 500), ((number + 0)));
CREATE INDEX leases_operation_name ON leases_operation USING btree (name);
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, lane, due DESC, priority DESC, ready_at, number);
CREATE INDEX leases_queue_unique ON leases_queue USING btree (unique_key) WHERE ((unique_key IS NOT NULL) AND (due = 0));
GRANT SELECT ON SEQUENCE leases_event_number_seq TO PUBLIC;
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_retention TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
