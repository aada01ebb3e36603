-- Written at 1799248948167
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
INSERT INTO checkpoint_blobs VALUES ('asked', '', '__start__', '00000000000000000000000000000001.0.4505655248643642', 'msgpack', '\x81a76f7574636f6d65a0');
INSERT INTO checkpoint_blobs VALUES ('broken', '', '__start__', '00000000000000000000000000000001.0.20965487953757134', 'msgpack', '\x81a76f7574636f6d65a0');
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
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-95c6-6eaa-bfff-f537d946bad9', 'ab6a4e3c-31fe-8401-d0d7-d61e8840eb73', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-95c6-6eaa-bfff-f537d946bad9', 'ab6a4e3c-31fe-8401-d0d7-d61e8840eb73', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('asked', '', '1f209e4f-95d9-67a6-8000-bc1b928d4f41', 'ab1e0d39-85d6-c4a3-2c9d-9324014cdc6a', -3, '__interrupt__', 'msgpack', '\x91c7600293af6c616e6767726170682e7479706573a9496e7465727275707483a576616c7565a7526566756e643fa26964d9203238356466626366376265346337626364373737356431316230313662313564af726573706f6e73655f736368656d61c0', '~__pregel_pull, settle');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-97ae-6f67-bfff-d6157b8fc8e3', 'e51ff5b4-4a42-96e3-71d3-3acd0e2312f8', 0, 'outcome', 'msgpack', '\xa0', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-97ae-6f67-bfff-d6157b8fc8e3', 'e51ff5b4-4a42-96e3-71d3-3acd0e2312f8', 1, 'branch:to:settle', 'null', '\x', '~__pregel_pull, __start__');
INSERT INTO checkpoint_writes VALUES ('broken', '', '1f209e4f-97be-6123-8000-33fd3d8691f3', '74afef2e-3b1d-fcf1-f72e-58782802bd16', -1, '__error__', 'msgpack', '\xb652756e74696d654572726f72282762726f6b656e2729', '~__pregel_pull, settle');
INSERT INTO checkpoints VALUES ('asked', '', '1f209e4f-95c6-6eaa-bfff-f537d946bad9', NULL, NULL, '{"v": 4, "id": "1f209e4f-95c6-6eaa-bfff-f537d946bad9", "ts": "2027-01-06T15:22:24.268449+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.4505655248643642"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "306d12d8fc10f5342d6903dfcab73124"}');
INSERT INTO checkpoints VALUES ('asked', '', '1f209e4f-95d9-67a6-8000-bc1b928d4f41', '1f209e4f-95c6-6eaa-bfff-f537d946bad9', NULL, '{"v": 4, "id": "1f209e4f-95d9-67a6-8000-bc1b928d4f41", "ts": "2027-01-06T15:22:24.276040+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.4505655248643642"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.19659067015693188", "__start__": "00000000000000000000000000000002.0.19659067015693188", "branch:to:settle": "00000000000000000000000000000002.0.19659067015693188"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "306d12d8fc10f5342d6903dfcab73124"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f209e4f-97ae-6f67-bfff-d6157b8fc8e3', NULL, NULL, '{"v": 4, "id": "1f209e4f-97ae-6f67-bfff-d6157b8fc8e3", "ts": "2027-01-06T15:22:24.468352+00:00", "versions_seen": {"__input__": {}}, "channel_values": {}, "channel_versions": {"__start__": "00000000000000000000000000000001.0.20965487953757134"}, "updated_channels": ["__start__"]}', '{"step": -1, "source": "input", "parents": {}, "leases_turn": "53843b8b8abe9eab3d532081e650eb45"}');
INSERT INTO checkpoints VALUES ('broken', '', '1f209e4f-97be-6123-8000-33fd3d8691f3', '1f209e4f-97ae-6f67-bfff-d6157b8fc8e3', NULL, '{"v": 4, "id": "1f209e4f-97be-6123-8000-33fd3d8691f3", "ts": "2027-01-06T15:22:24.474528+00:00", "versions_seen": {"__input__": {}, "__start__": {"__start__": "00000000000000000000000000000001.0.20965487953757134"}}, "channel_values": {"outcome": "", "branch:to:settle": null}, "channel_versions": {"outcome": "00000000000000000000000000000002.0.8698679354044774", "__start__": "00000000000000000000000000000002.0.8698679354044774", "branch:to:settle": "00000000000000000000000000000002.0.8698679354044774"}, "updated_channels": ["branch:to:settle", "outcome"]}', '{"step": 0, "source": "loop", "parents": {}, "leases_turn": "53843b8b8abe9eab3d532081e650eb45"}');
INSERT INTO lease VALUES ('echo', 'host:20256', 1, 1799248966667, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('paid', 'host:20273', 1, 0, NULL);
INSERT INTO lease VALUES ('paid again', 'host:20273', 2, 0, NULL);
INSERT INTO lease VALUES ('marked', 'host:20303', 1, 0, NULL);
INSERT INTO lease VALUES ('tool', 'host:20319', 1, 0, NULL);
INSERT INTO lease VALUES ('typed', 'host:20338', 1, 0, NULL);
INSERT INTO lease VALUES ('agent', 'host:20377', 1, 0, NULL);
INSERT INTO lease VALUES ('listed', 'host:20398', 1, 0, NULL);
INSERT INTO lease VALUES ('asked', 'turn 8a64492f19fd9a83da2262a556a510c4/1 on host:20429', 1, 0, NULL);
INSERT INTO lease VALUES ('asked/1', 'host:20429', 1, 1799248972723, 'done');
INSERT INTO lease VALUES ('broken', 'turn f8c4fd538008ac04cef081854c4f79f9/1 on host:20429', 1, 0, NULL);
INSERT INTO lease VALUES ('broken/1', 'host:20429', 1, 0, NULL);
INSERT INTO lease VALUES ('crashed', 'host:20503', 2, 1799248947462, NULL);
INSERT INTO lease VALUES ('uncounted', 'host:20513', 1, 1799249546874, NULL);
INSERT INTO lease VALUES ('sent', 'host:20531', 1, 1799248977425, 'done');
INSERT INTO lease VALUES ('failed', 'host:20531', 1, 0, NULL);
INSERT INTO lease VALUES ('unknown', 'host:20531', 1, 0, NULL);
INSERT INTO lease VALUES ('resolved', 'host:20531', 1, 0, NULL);
INSERT INTO lease VALUES ('running', 'host:20531', 1, 1799249547567, NULL);
INSERT INTO lease VALUES ('once', 'host:20555', 1, 1799248977919, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:20555', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:20555', 1, 1799248977998, 'done');
INSERT INTO lease VALUES ('given up', 'host:20555', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:20555', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:20555', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:20555', 1, 1799249548059, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:20555', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:20555', 1, 1799249548064, NULL);
INSERT INTO leases_effect VALUES ('marked', 'mail', '9def747eb071c028fe6811308c253e28', 'done', 1, 1, 0, 0, 0, 1, 'abb3375d046dc0c97055338b48d5189e [{},[[null,"","",{"tick":3,"act":[[],null,[],false,0,[],false]}]],false]', NULL, '["marked","mail"]');
INSERT INTO leases_effect VALUES ('marked', 'refund', '6795c0edd809c6a7ea9c490821582ada', 'done', 1, 1, 0, 0, 0, 1, '06694e051a5797dbe77c92429d4506d1 [{},[[null,"","",{"tick":7,"act":[[],null,[],false,0,[],false]}]],false]', NULL, '["marked","refund"]');
INSERT INTO leases_effect VALUES ('tool', 'send(to="ada")', '911aa9647e2a2c9baa00313932a7d7ef', 'done', 2, 2, 0, 0, 0, 1, 'f5e3484f71fb1954757dfa6a6c1e3659 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]', NULL, '"sent"');
INSERT INTO leases_effect VALUES ('typed', 'send(to="ada")', 'a9153008e4c04c9e936bf4746577d48d', 'done', 2, 2, 0, 0, 0, 1, '4e9cfd22449c3160744e905e747853d0 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda","return":"Letter"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]', NULL, '{"lines":["sent"]}');
INSERT INTO leases_effect VALUES ('agent', 'model/4bb4c7057f6b2b040563ce1cee67e778/0', 'd8252400973abbde4e24dfac6ec1b3c2', 'done', 1, 1, 1, 0, 0, 1, 'e3df90e291211483b25c56b5985ce78b [{},[[null,"","",{"tick":5,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.0,""]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('agent', 'act()', 'eeb6e431918db14f0bf71b1d12fbef21', 'done', 1, 1, 0, 0, 0, 1, '8b5c65a2e64cb23baa51b467b81ef801 [{"call":"06ac2a64a0644254ede69d71b428eb9b"},[[null,"","",{"tick":9,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]', NULL, '["agent","from the dump: True"]');
INSERT INTO leases_effect VALUES ('listed', 'model/af1f7357df07a83e61fa60310ff92e9a/0', 'f36e0cede99429b005633d29a955ba1e', 'done', 1, 1, 1, 0, 0, 1, 'ffb436ea0c9dd83facca3d4f531e8597 [{},[[null,"","",{"tick":5,"request":[{},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.01,""]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO leases_effect VALUES ('listed', 'act()', '04cf2db4a7c408e1e52d56f60aa5499e', 'done', 1, 1, 0, 0, 0, 1, '4b9a3d287bd0772e0a0994cc246503f1 [{"call":"68c4715516f19bd843b6db8f25b18728"},[[null,"","",{"tick":10,"identity":"8a52721dfb56fa5993d219f2deed2067/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]', NULL, '["listed","from the dump: True"]');
INSERT INTO leases_effect VALUES ('asked/1', 'model/39a927ec37054732daab643311f5c547/0', 'a1088678aaddf42eed33a19d63a13ec9', 'done', 1, 1, 1, 0, 0, 1, '54d9cd3f3a1d8d0bb9f233ac160ad0c3 [{},[[null,"","",{"tick":13,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"1c41214ebe2c61efb8c8b4d97e364c0c",[["eac402bdb46feb5c5255369dfb7fefd3","b9e99c4bc225fd30247bc0b3801fc0f0"]],0,[],{},{},{},"","",0.01,""],"marks":["c66790da 8000 910b44ba"]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('asked/1', 'note(text="from the dump: True")', 'f35c6d7bdef23f1f44b931f54c4f118a', 'done', 1, 1, 0, 0, 0, 1, 'fdac8283a453117eced0245250c611e2 [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":17,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"]}]],false]', NULL, NULL);
INSERT INTO leases_effect VALUES ('broken/1', 'model/4a543f45f3a6a026fc07dc75250a6fee/0', 'd8c71993c788552fd7ae14c47336990e', 'done', 1, 1, 1, 0, 0, 1, '9aedb964a04bc7eead1625e16c737eeb [{},[[null,"","",{"tick":35,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"9aad0ac57b9fd97a4825f9e352290cf8",[["2004ea7e481822a86ad666a00bb1991f","946a75b2aa459335b17dcd1a3d4008e3"]],0,[],{},{},{},"","",0.0,""],"marks":["f526795c 8000 910b44ba"]}]],false]', NULL, '["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO leases_effect VALUES ('broken/1', 'note(text="from the dump: True")', '217537aa451b94eafc2c6a8caa7682ee', 'done', 1, 1, 0, 0, 0, 1, '31ae400b41fdbd81042d6201246b2062 [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":39,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"]}]],false]', NULL, NULL);
INSERT INTO leases_effect VALUES ('sent', 'mail', '31983923b98a7293e595c22a6f40317b', 'done', 1, 1, 0, 0, 0, 1, 'c10597ba21ae135d85b8f732ad055708', NULL, '["sent","mail"]');
INSERT INTO leases_effect VALUES ('failed', 'mail', 'fe16aba16abd6c35d7e64ba96aa8829c', 'done', 1, 1, 0, 0, 0, 1, '2da965072d662d3e698b22348fb8136b', NULL, '["failed","mail"]');
INSERT INTO leases_effect VALUES ('unknown', 'mail', 'e473b471ca5ca73ef7df6b55c5bdd89c', 'open', 1, 1, 0, 0, 0, 1, '0d6cd27d16e7f1b9eb84ef4fcf4acb46', 'TimeoutError', NULL);
INSERT INTO leases_effect VALUES ('running', 'mail', '30ed44cf2da2942196226bbcc315a53b', 'done', 1, 1, 0, 0, 0, 1, 'fc6025715ae4e093310bdbf068b2913a', NULL, '["running","mail"]');
INSERT INTO leases_effect VALUES ('resolved', 'mail', '11dc8b33c2e1d9c66a137a1e7b89b562', 'done', 1, 1, 0, 0, 1, 1, 'operator', NULL, '"found"');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (1, 1799248936021, '', 0, 'host:20251', 'retention_changed', 'events are kept for 30d, up to a total of 5,000');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (2, 1799248936667, 'echo', 1, 'host:20256', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (3, 1799248936673, 'echo', 1, 'host:20256', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (4, 1799248936673, 'forgotten', 1, 'host:20256', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (5, 1799248936676, 'forgotten', 1, 'host:20256', 'succeeded', 'in 0ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (6, 1799248936706, 'forgotten', 0, 'host:20256', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (7, 1799248937500, 'paid', 1, 'host:20273', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (8, 1799248937528, 'paid', 1, 'host:20273', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (9, 1799248937528, 'paid', 1, 'host:20273', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (10, 1799248937528, 'paid again', 1, 'host:20273', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (11, 1799248937563, 'paid again', 1, 'host:20273', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (12, 1799248937563, 'paid again', 1, 'host:20273', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (13, 1799248937603, 'paid again', 0, 'host:20273', 'forgotten', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (14, 1799248937667, 'paid again', 2, 'host:20273', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (15, 1799248937701, 'paid again', 2, 'host:20273', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (16, 1799248937701, 'paid again', 2, 'host:20273', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (17, 1799248938333, 'marked', 1, 'host:20303', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (18, 1799248938360, 'marked', 1, 'host:20303', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (19, 1799248938368, 'marked', 1, 'host:20303', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (20, 1799248938373, 'marked', 1, 'host:20303', 'effect_started', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (21, 1799248938381, 'marked', 1, 'host:20303', 'effect_done', 'step ''refund'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (22, 1799248938386, 'marked', 1, 'host:20303', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (23, 1799248938386, 'marked', 1, 'host:20303', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (24, 1799248938955, 'tool', 1, 'host:20319', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (25, 1799248939169, 'tool', 1, 'host:20319', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (26, 1799248939173, 'tool', 1, 'host:20319', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (27, 1799248939182, 'tool', 1, 'host:20319', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (28, 1799248939185, 'tool', 1, 'host:20319', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (29, 1799248939194, 'tool', 1, 'host:20319', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (30, 1799248939194, 'tool', 1, 'host:20319', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (31, 1799248939937, 'typed', 1, 'host:20338', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (32, 1799248940206, 'typed', 1, 'host:20338', 'effect_started', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (33, 1799248940224, 'typed', 1, 'host:20338', 'effect_cleared', 'step ''send(to="ada")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (34, 1799248940232, 'typed', 1, 'host:20338', 'effect_started', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (35, 1799248940237, 'typed', 1, 'host:20338', 'effect_done', 'step ''send(to="ada")'', attempt 2');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (36, 1799248940240, 'typed', 1, 'host:20338', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (37, 1799248940240, 'typed', 1, 'host:20338', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (38, 1799248940827, 'agent', 1, 'host:20377', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (39, 1799248941092, 'agent', 1, 'host:20377', 'effect_started', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (40, 1799248941094, 'agent', 1, 'host:20377', 'effect_done', 'step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (41, 1799248941097, 'agent', 1, 'host:20377', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (42, 1799248941099, 'agent', 1, 'host:20377', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (43, 1799248941102, 'agent', 1, 'host:20377', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (44, 1799248941102, 'agent', 1, 'host:20377', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (45, 1799248941834, 'listed', 1, 'host:20398', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (46, 1799248942102, 'listed', 1, 'host:20398', 'effect_started', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (47, 1799248942107, 'listed', 1, 'host:20398', 'effect_done', 'step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (48, 1799248942111, 'listed', 1, 'host:20398', 'effect_started', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (49, 1799248942114, 'listed', 1, 'host:20398', 'effect_done', 'step ''act()'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (50, 1799248942122, 'listed', 1, 'host:20398', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (51, 1799248942122, 'listed', 1, 'host:20398', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (52, 1799248942723, 'asked/1', 1, 'host:20429', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (53, 1799248944345, 'asked/1', 1, 'host:20429', 'effect_started', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (54, 1799248944357, 'asked/1', 1, 'host:20429', 'effect_done', 'step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (55, 1799248944370, 'asked/1', 1, 'host:20429', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (56, 1799248944378, 'asked/1', 1, 'host:20429', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (57, 1799248944407, 'asked/1', 1, 'host:20429', 'succeeded', 'in 2s');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (58, 1799248944407, 'broken/1', 1, 'host:20429', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (59, 1799248944495, 'broken/1', 1, 'host:20429', 'effect_started', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (60, 1799248944497, 'broken/1', 1, 'host:20429', 'effect_done', 'step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (61, 1799248944506, 'broken/1', 1, 'host:20429', 'effect_started', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (62, 1799248944509, 'broken/1', 1, 'host:20429', 'effect_done', 'step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (63, 1799248944537, 'broken/1', 1, 'host:20429', 'failed', 'RuntimeError: broken During task with name ''settle'' and id ''74afef2e-3b1d-fcf1-f72e-58782802bd16''Traceback (most recent call last):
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
During task with name ''settle'' and id ''74afef2e-3b1d-fcf1-f72e-58782802bd16''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (64, 1799248944537, 'broken/1', 1, 'host:20429', 'given_up', 'RuntimeError: broken During task with name ''settle'' and id ''74afef2e-3b1d-fcf1-f72e-58782802bd16''');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (65, 1799248945452, 'crashed', 1, 'host:20486', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (66, 1799248946462, 'crashed', 2, 'host:20503', 'taken_over', 'from host:20486, whose lease expired 10ms earlier');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (67, 1799248946874, 'uncounted', 1, 'host:20513', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (68, 1799248947425, 'sent', 1, 'host:20531', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (69, 1799248947447, 'sent', 1, 'host:20531', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (70, 1799248947449, 'sent', 1, 'host:20531', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (71, 1799248947450, 'sent', 1, 'host:20531', 'succeeded', 'in 21ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (72, 1799248947450, 'failed', 1, 'host:20531', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (73, 1799248947455, 'failed', 1, 'host:20531', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (74, 1799248947456, 'failed', 1, 'host:20531', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (75, 1799248947458, 'failed', 1, 'host:20531', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (76, 1799248947458, 'failed', 1, 'host:20531', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (77, 1799248947458, 'unknown', 1, 'host:20531', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (78, 1799248947464, 'unknown', 1, 'host:20531', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (79, 1799248947472, 'unknown', 1, 'host:20531', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (80, 1799248947472, 'unknown', 1, 'host:20531', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (81, 1799248947472, 'resolved', 1, 'host:20531', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (82, 1799248947478, 'resolved', 1, 'host:20531', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (83, 1799248947480, 'resolved', 1, 'host:20531', 'failed', 'TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (84, 1799248947480, 'resolved', 1, 'host:20531', 'unknown', 'TimeoutError');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (85, 1799248947529, 'resolved', 1, 'host:20531', 'resolved', 'step ''mail'', attempt 1: it took effect');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (86, 1799248947567, 'running', 1, 'host:20531', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (87, 1799248947573, 'running', 1, 'host:20531', 'effect_started', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (88, 1799248947574, 'running', 1, 'host:20531', 'effect_done', 'step ''mail'', attempt 1');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (89, 1799248947919, 'once', 1, 'host:20555', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (90, 1799248947930, 'once', 1, 'host:20555', 'succeeded', 'in 1ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (91, 1799248947967, 'cancelled', 0, 'host:20555', 'cancelled', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (92, 1799248947998, 'done', 1, 'host:20555', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (93, 1799248948008, 'done', 1, 'host:20555', 'succeeded', 'published done.txt in 5ms');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (94, 1799248948008, 'given up', 1, 'host:20555', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (95, 1799248948015, 'given up', 1, 'host:20555', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (96, 1799248948015, 'given up', 1, 'host:20555', 'given_up', 'RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (97, 1799248948051, 'backoff', 1, 'host:20555', 'started', '');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (98, 1799248948059, 'backoff', 1, 'host:20555', 'failed', 'RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO leases_event OVERRIDING SYSTEM VALUE VALUES (99, 1799248948059, 'dead', 1, 'host:20555', 'started', '');
INSERT INTO leases_fence VALUES ('paid', 3028095275544723797);
INSERT INTO leases_fence VALUES ('paid again', 1485336404426617483);
INSERT INTO leases_fence VALUES ('asked', 4528144092708769130);
INSERT INTO leases_fence VALUES ('broken', 2426377150745667016);
INSERT INTO leases_generation VALUES ('forgotten', 'b30e7c55984ec42c086682ea50c95ab6');
INSERT INTO leases_generation VALUES ('paid again', '81073d4493775c7358824f279a017d5f');
INSERT INTO leases_installation VALUES (1, '991426fb273033e7dba82ee2415471d3');
INSERT INTO leases_operation VALUES ('a97f00b57b770284c9346e7c6f5dd3e8', '991426fb273033e7dba82ee2415471d3', 'paid', '', 'payment', 1799248937524);
INSERT INTO leases_operation VALUES ('ddc88e5f9e38b974b759e46531193176', '991426fb273033e7dba82ee2415471d3', 'paid again', '', 'payment', 1799248937551);
INSERT INTO leases_operation VALUES ('1a881ef1149b8b43f32830cb028767ac', '991426fb273033e7dba82ee2415471d3', 'paid again', '81073d4493775c7358824f279a017d5f', 'payment', 1799248937692);
INSERT INTO leases_operation VALUES ('306d12d8fc10f5342d6903dfcab73124', '991426fb273033e7dba82ee2415471d3', 'asked/1', '', 'turn of asked', 1799248944252);
INSERT INTO leases_operation VALUES ('53843b8b8abe9eab3d532081e650eb45', '991426fb273033e7dba82ee2415471d3', 'broken/1', '', 'turn of broken', 1799248944451);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, NULL, NULL, NULL, 'payloads', 0, 1799248936645, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (18, 'sent', 'done', 0, 1, 1, NULL, NULL, NULL, 'effects', 0, 1799248947381, NULL, '["sent","mail"]', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799249536740, 0, 0, NULL, NULL, NULL, 'payloads', 0, 1799248936740, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, NULL, NULL, NULL, 'payloads', 3, 1799248936768, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'paid', 'given up', 1799248937528, 1, 1, NULL, NULL, 'RuntimeError: broken', 'operations', 0, 1799248937466, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (19, 'failed', 'given up', 1799248947458, 1, 1, NULL, NULL, 'RuntimeError: broken', 'effects', 0, 1799248947381, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'paid again', 'given up', 1799248937701, 1, 2, NULL, NULL, 'RuntimeError: broken', 'operations', 0, 1799248937634, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'marked', 'given up', 1799248938386, 1, 1, NULL, NULL, 'RuntimeError: broken', 'marks', 0, 1799248938293, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'tool', 'given up', 1799248939194, 1, 1, NULL, NULL, 'RuntimeError: broken', 'tools', 0, 1799248938935, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (20, 'unknown', 'unknown', 1799248947472, 1, 1, NULL, NULL, 'TimeoutError', 'effects', 0, 1799248947381, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'typed', 'given up', 1799248940240, 1, 1, NULL, NULL, 'RuntimeError: broken', 'tools', 0, 1799248939903, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'agent', 'given up', 1799248941102, 1, 1, NULL, NULL, 'RuntimeError: broken', 'agents', 0, 1799248940804, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (12, 'listed', 'given up', 1799248942122, 1, 1, NULL, NULL, 'RuntimeError: broken', 'agents', 0, 1799248941804, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (13, 'asked/1', 'done', 0, 1, 1, NULL, NULL, NULL, 'turns', 0, 1799248942670, NULL, '""', NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (21, 'resolved', 'open', 0, 0, 1, NULL, NULL, NULL, 'effects', 0, 1799248947529, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (14, 'broken/1', 'given up', 1799248944537, 1, 1, NULL, NULL, 'RuntimeError: broken During task with name ''settle'' and id ''74afef2e-3b1d-fcf1-f72e-58782802bd16''', 'turns', 0, 1799248942670, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (15, 'crashed', 'open', 1799248950462, 2, 2, 'host:20503', NULL, 'its worker died', 'crashed', 0, 1799248945427, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (23, 'waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'effects', 0, 1799248947554, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (22, 'running', 'open', 0, 1, 1, 'host:20531', NULL, NULL, 'effects', 1, 1799248947543, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (17, 'uncounted', 'open', 0, 0, 1, '', NULL, NULL, 'uncounted', 0, 1799248946855, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (26, 'cancelled', 'cancelled', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248947945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (24, 'done', 'done', 0, 1, 1, NULL, NULL, NULL, 'default', 0, 1799248947945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (25, 'given up', 'given up', 1799248948015, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248947945, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (30, 'a waiting é', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248948032, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (29, 'z waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248948032, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (27, 'backoff', 'open', 1799248949059, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248948032, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (28, 'dead', 'open', 0, 1, 1, 'host:20555', '/srv/app/.dead.txt.leases-9lmln7ldo96ovok', NULL, 'default', 0, 1799248948032, NULL, NULL, NULL);
INSERT INTO leases_retention VALUES (1, NULL, 5000);
INSERT INTO leases_schema VALUES (4);
INSERT INTO leases_turn VALUES ('asked', '991426fb273033e7dba82ee2415471d3', 'asked/1', '', 1, 1799248944252, '', 'stopped', 'msgpack hKR0dXJu2SAzMDZkMTJkOGZjMTBmNTM0MmQ2OTAzZGZjYWI3MzEyNKlzdXBlcnN0ZXCkODAwMKVzdGVwc5Kc2Shtb2RlbC8zOWE5MjdlYzM3MDU0NzMyZGFhYjY0MzMxMWY1YzU0Ny8w2SBhMTA4ODY3OGFhZGRmNDJlZWQzM2ExOWQ2M2ExM2VjOaRkb25lAQEBAAAA2gGLNTRkOWNkM2YzYTFkOGQwYmI5ZjIzM2FjMTYwYWQwYzMgW3t9LFtbbnVsbCwiIiwiIix7InRpY2siOjEsInJlcXVlc3QiOlt7ImVjMjE0OTUwNTg0MmRlODU1OTMwNzg2Y2EzNDQxOGVlIjoiMTg5NTc1NDE1YmIwOTljMjY5NDBjYmJmY2VjODViY2UiLCI5Y2JmZjlkODY2MTE3YWVkYjczNTQzYjA4NTg2ZDVjOSI6ImE1N2NiYmZmNGZkNmQ1MTA5MGE0ZmI5ODQyZjU4YWQzIn0sIjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIixbWyJlYWM0MDJiZGI0NmZlYjVjNTI1NTM2OWRmYjdmZWZkMyIsImI5ZTk5YzRiYzIyNWZkMzAyNDdiYzBiMzgwMWZjMGYwIl1dLDAsW10se30se30se30sIiIsIiIsMC4wMSwiIl0sIm1hcmtzIjpbImM2Njc5MGRhIDgwMDAgOTEwYjQ0YmEiXX1dXSxmYWxzZV3A2V9bImFwcGxpY2F0aW9uL2pzb24iLCJlQUdyVmtyT3lNOU1UaTFXc29xdVZpcEpyU2hSc2xKS0s4clBWU2pKU0ZWSUtjMHRzRklJS1NwTlZhcU5yUVVBV2FnUGNRPT0iXZzZIG5vdGUodGV4dD0iZnJvbSB0aGUgZHVtcDogVHJ1ZSIp2SBmMzVjNmQ3YmRlZjIzZjFmNDRiOTMxZjU0YzRmMTE4YaRkb25lAQEAAAAA2exmZGFjODI4M2E0NTMxMTdlY2VkMDI0NTI1MGM2MTFlMiBbeyJ0ZXh0IjoiZGQxNjBjYWQ4OTEzMDY3ZjM5ZGFiOWQ2YmQ0YzE3ZDQifSxbW251bGwsIiIsIiIseyJ0aWNrIjoyLCJpZGVudGl0eSI6IjA5NTUxZWFlNDQzMTZlZDg5NDU0OTVkMzYyMzAzYzE3LzEiLCJwbGFjZSI6IjFjNDEyMTRlYmUyYzYxZWZiOGM4YjRkOTdlMzY0YzBjIiwibWFya3MiOlsiYzY2NzkwZGEgODAwMCA5MTBiNDRiYSJdfV1dLGZhbHNlXcDApW5vZGVzkaZzZXR0bGU=', 1, '');
INSERT INTO leases_turn VALUES ('broken', '991426fb273033e7dba82ee2415471d3', 'broken/1', '', 1, 1799248944451, '', 'running', '', 1, '');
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
SELECT pg_catalog.setval('leases_event_number_seq', 99, true);
SELECT pg_catalog.setval('leases_queue_number_seq', 30, true);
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
