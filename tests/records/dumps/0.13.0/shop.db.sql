-- Written at 1799248936944
BEGIN TRANSACTION;
CREATE TABLE leases_fence (
    name TEXT NOT NULL PRIMARY KEY,
    token BIGINT NOT NULL
);
INSERT INTO "leases_fence" VALUES('paid',1842026538995474908);
INSERT INTO "leases_fence" VALUES('paid again',6576861278425577802);
CREATE TABLE leases_operation (
    id TEXT NOT NULL PRIMARY KEY,
    installation TEXT NOT NULL,
    name TEXT NOT NULL,
    generation TEXT NOT NULL,
    step TEXT NOT NULL,
    recorded_at BIGINT NOT NULL
);
INSERT INTO "leases_operation" VALUES('46197071ca95169a1d50641deb05ad52','ab3f8485e8c907d90f8781311816a6a9','paid','','payment',1799248936656);
INSERT INTO "leases_operation" VALUES('30d14bb8e703945ff5ef87e335f83676','ab3f8485e8c907d90f8781311816a6a9','paid again','','payment',1799248936663);
INSERT INTO "leases_operation" VALUES('a80b98d0f6d39ba404d7630c567d2ceb','ab3f8485e8c907d90f8781311816a6a9','paid again','481ad1974fab474beb0536053dc67599','payment',1799248936689);
COMMIT;
