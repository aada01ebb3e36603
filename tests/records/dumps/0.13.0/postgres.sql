-- Written at 1799248940491
CREATE TABLE lease (
    resource text NOT NULL COLLATE pg_catalog."C",
    owner text NOT NULL COLLATE pg_catalog."C",
    epoch bigint NOT NULL,
    deadline bigint NOT NULL,
    result text COLLATE pg_catalog."C",
    CONSTRAINT lease_deadline_check CHECK ((deadline >= 0)),
    CONSTRAINT lease_epoch_check CHECK ((epoch >= 1))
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
INSERT INTO lease VALUES ('echo', 'host:20315', 1, 1799248968725, 'done');
INSERT INTO lease VALUES ('forgotten', '', 1, 0, NULL);
INSERT INTO lease VALUES ('paid', 'host:20331', 1, 0, NULL);
INSERT INTO lease VALUES ('paid again', 'host:20331', 2, 0, NULL);
INSERT INTO lease VALUES ('once', 'host:20359', 1, 1799248970117, 'done');
INSERT INTO lease VALUES ('file://host/srv/app/done.txt', 'host:20359', 1, 0, NULL);
INSERT INTO lease VALUES ('done', 'host:20359', 1, 1799248970249, 'done');
INSERT INTO lease VALUES ('given up', 'host:20359', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/given up.txt', 'host:20359', 1, 0, NULL);
INSERT INTO lease VALUES ('backoff', 'host:20359', 1, 0, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/backoff.txt', 'host:20359', 1, 0, NULL);
INSERT INTO lease VALUES ('dead', 'host:20359', 1, 1799249540319, NULL);
INSERT INTO lease VALUES ('file://host/srv/app/dead.txt', 'host:20359', 1, 1799249540320, NULL);
INSERT INTO leases_fence VALUES ('paid', 6296722541964538430);
INSERT INTO leases_fence VALUES ('paid again', 508207942502031402);
INSERT INTO leases_generation VALUES ('forgotten', '81c79304055a71cec4d844291895f799');
INSERT INTO leases_generation VALUES ('paid again', 'ff2e7aeec7afc8701fd90d6ab660cabb');
INSERT INTO leases_installation VALUES (1, '3bb181405db2a54bacbe81fe35e87d3b');
INSERT INTO leases_operation VALUES ('e2a680bd1caa0d85d4bee7a4f8a87477', '3bb181405db2a54bacbe81fe35e87d3b', 'paid', '', 'payment', 1799248939366);
INSERT INTO leases_operation VALUES ('91bac3091e7c4e71de19befd196582a0', '3bb181405db2a54bacbe81fe35e87d3b', 'paid again', '', 'payment', 1799248939396);
INSERT INTO leases_operation VALUES ('abef13a81186a4edd19ab769dc1bc61f', '3bb181405db2a54bacbe81fe35e87d3b', 'paid again', 'ff2e7aeec7afc8701fd90d6ab660cabb', 'payment', 1799248939511);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (1, 'echo', 'done', 0, 1, 1, NULL, NULL, NULL, 'payloads', 0, 1799248938701, NULL, '{"text":"\u00e9"}', '{"text":"\u00e9"}');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (3, 'later', 'open', 1799249538812, 0, 0, NULL, NULL, NULL, 'payloads', 0, 1799248938812, NULL, NULL, '[1,null]');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (4, 'urgent', 'open', 0, 0, 0, NULL, NULL, NULL, 'payloads', 3, 1799248938837, NULL, NULL, '2');
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (5, 'paid', 'given up', 1799248939372, 1, 1, NULL, NULL, 'RuntimeError: broken', 'operations', 0, 1799248939308, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (7, 'paid again', 'given up', 1799248939513, 1, 2, NULL, NULL, 'RuntimeError: broken', 'operations', 0, 1799248939461, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (10, 'cancelled', 'cancelled', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248940163, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (8, 'done', 'done', 0, 1, 1, NULL, NULL, NULL, 'default', 0, 1799248940163, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (9, 'given up', 'given up', 1799248940268, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248940163, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (13, 'z waiting', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248940288, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (14, 'a waiting é', 'open', 0, 0, 0, NULL, NULL, NULL, 'default', 0, 1799248940288, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (11, 'backoff', 'open', 1799248941315, 1, 1, NULL, NULL, 'RuntimeError: broken', 'default', 0, 1799248940288, NULL, NULL, NULL);
INSERT INTO leases_queue OVERRIDING SYSTEM VALUE VALUES (12, 'dead', 'open', 0, 1, 1, 'host:20359', '/srv/app/.dead.txt.leases-18f83760de392a5', NULL, 'default', 0, 1799248940288, NULL, NULL, NULL);
INSERT INTO leases_schema VALUES (3);
INSERT INTO sink VALUES ('echo', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('forgotten', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('paid', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('paid again', 2, 0, 0, NULL);
INSERT INTO sink VALUES ('once', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('file://host/srv/app/done.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('done', 1, 1, 0, 'done');
INSERT INTO sink VALUES ('given up', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/given up.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('backoff', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/backoff.txt', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('dead', 1, 0, 0, NULL);
INSERT INTO sink VALUES ('file://host/srv/app/dead.txt', 1, 0, 0, NULL);
SELECT pg_catalog.setval('leases_queue_number_seq', 14, true);
ALTER TABLE ONLY lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (resource);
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
ALTER TABLE ONLY leases_schema
    ADD CONSTRAINT leases_schema_pkey PRIMARY KEY (version);
ALTER TABLE ONLY sink
    ADD CONSTRAINT sink_pkey PRIMARY KEY (resource);
CREATE INDEX leases_queue_order ON leases_queue USING btree (state, queue, due DESC, priority DESC, ready_at, number);
GRANT SELECT ON TABLE leases_job TO PUBLIC;
GRANT SELECT ON TABLE leases_schema TO PUBLIC;
