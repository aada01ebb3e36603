-- Written at 1799248934458
BEGIN TRANSACTION;
CREATE TABLE leases_fence (
    name TEXT NOT NULL PRIMARY KEY,
    token BIGINT NOT NULL
);
INSERT INTO "leases_fence" VALUES('paid',6319316965597198287);
INSERT INTO "leases_fence" VALUES('paid again',3104449391191020825);
CREATE TABLE leases_operation (
    id TEXT NOT NULL PRIMARY KEY,
    installation TEXT NOT NULL,
    name TEXT NOT NULL,
    generation TEXT NOT NULL,
    step TEXT NOT NULL,
    recorded_at BIGINT NOT NULL
);
INSERT INTO "leases_operation" VALUES('2ca82baa98eaa6fdcc944e65b2bd276d','7999123c5325e31f4459f85c1b23a8d5','paid','','payment',1799248926748);
INSERT INTO "leases_operation" VALUES('6f8948f157bd5f86916355b304e8bc64','7999123c5325e31f4459f85c1b23a8d5','paid again','','payment',1799248926756);
INSERT INTO "leases_operation" VALUES('f7eebb61824a24868efbaabfe7e6c034','7999123c5325e31f4459f85c1b23a8d5','paid again','499886a7025e0e6ed32e229d14a1d28f','payment',1799248926791);
COMMIT;
