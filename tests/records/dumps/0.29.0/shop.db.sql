-- Written at 1799586343169
BEGIN TRANSACTION;
CREATE TABLE leases_fence (
    name TEXT NOT NULL PRIMARY KEY,
    token BIGINT NOT NULL
);
INSERT INTO "leases_fence" VALUES('paid',1577415485973669378);
INSERT INTO "leases_fence" VALUES('paid again',4317387499583656367);
CREATE TABLE leases_operation (
    id TEXT NOT NULL PRIMARY KEY,
    installation TEXT NOT NULL,
    name TEXT NOT NULL,
    generation TEXT NOT NULL,
    step TEXT NOT NULL,
    recorded_at BIGINT NOT NULL
);
INSERT INTO "leases_operation" VALUES('c6ba0d1f8e57609f2a53417f79ee0660','aa8cada280adab5efdf832b3e37d7fce','paid','','payment',1799586330791);
INSERT INTO "leases_operation" VALUES('4002c3583da38a8940545e0f45731b0a','aa8cada280adab5efdf832b3e37d7fce','paid again','','payment',1799586330840);
INSERT INTO "leases_operation" VALUES('047a8de3d74c73ab8a297d9c57db0a7f','aa8cada280adab5efdf832b3e37d7fce','paid again','ca609c9a2f582903b710a31fed33935a','payment',1799586330890);
CREATE INDEX leases_operation_name ON leases_operation (name);
COMMIT;
