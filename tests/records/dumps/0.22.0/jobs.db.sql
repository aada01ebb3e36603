-- Written at 1799248939398
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('agent','host:20259',1,0,NULL);
INSERT INTO "lease" VALUES('asked','turn 4df101dd525963fd2d1982c1a73da484/1 on host:20275',1,0,NULL);
INSERT INTO "lease" VALUES('asked/1','host:20275',1,1799248967206,'done');
INSERT INTO "lease" VALUES('broken','turn 7a3b2e56123fb279e20fc535e3f2a21b/1 on host:20275',1,0,NULL);
INSERT INTO "lease" VALUES('broken/1','host:20275',1,0,NULL);
INSERT INTO "lease" VALUES('tool','host:20233',1,0,NULL);
INSERT INTO "lease" VALUES('typed','host:20252',1,0,NULL);
CREATE TABLE leases_effect (
    name TEXT NOT NULL,
    step TEXT NOT NULL,
    operation_id TEXT NOT NULL,
    state TEXT NOT NULL CHECK (
        state = 'open' OR state = 'cleared' OR state = 'done' OR state = 'forgotten'
    ),
    attempt INTEGER NOT NULL CHECK (attempt >= 1),
    first_open_attempt INTEGER NOT NULL,
    may_repeat INTEGER NOT NULL,
    was_reported INTEGER NOT NULL,
    was_resolved INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    call_id TEXT NOT NULL,
    result_error TEXT,
    result TEXT,
    PRIMARY KEY (name, step)
);
INSERT INTO "leases_effect" VALUES('tool','send(to="ada")','0c8c72977dba02e1a20191f194bfeac2','done',2,2,0,0,0,1,'7a1288c46495034eaa326f5e4c4e375c [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]',NULL,'"sent"');
INSERT INTO "leases_effect" VALUES('typed','send(to="ada")','a27229e3cda5e25812c8be3a2a6f9527','done',2,2,0,0,0,1,'8becf1a94d6da5ea31e3ff5440ef2207 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda","return":"Letter"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]',NULL,'{"lines":["sent"]}');
INSERT INTO "leases_effect" VALUES('agent','model/4bb4c7057f6b2b040563ce1cee67e778/0','7307bf6468e99f4e46c00094a85df9bb','done',1,1,1,0,0,1,'eb8afa387c8600af9491f2428e2ca43d [{},[[null,"","",{"tick":4,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.01,""]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('agent','act()','4288bac6810d815b500b7491ce33ef64','done',1,1,0,0,0,1,'62c69509c78009fa52e84fb922af934a [{"call":"06ac2a64a0644254ede69d71b428eb9b"},[[null,"","",{"tick":8,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]',NULL,'["agent","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('asked/1','model/39a927ec37054732daab643311f5c547/0','a82b2d0399ba49994c93250642cbf721','done',1,1,1,0,0,1,'b936c738c321fc485152a04da093a16f [{},[[null,"","",{"tick":12,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"1c41214ebe2c61efb8c8b4d97e364c0c",[["6c55561e9c3933409816ebfd7d0f3d64","ae5414231fcee18582449d6011c65a4d"]],0,[],{},{},{},"","",0.0,""],"marks":["c66790da 8000 910b44ba"]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('asked/1','note(text="from the dump: True")','83ceb0fd0dcb5f4e4084269240c51abf','done',1,1,0,0,0,1,'eae8f0c081f200e65fd1fa29e352705c [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":16,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"]}]],false]',NULL,NULL);
INSERT INTO "leases_effect" VALUES('broken/1','model/4a543f45f3a6a026fc07dc75250a6fee/0','8dfa6dbd18929cf4c51667ec1a0c21e1','done',1,1,1,0,0,1,'d42bd559766ddbf73aa5cfe677630e0c [{},[[null,"","",{"tick":33,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"9aad0ac57b9fd97a4825f9e352290cf8",[["f99c0257759cc89c48222b2518ddd31d","24e25cb76aabe9e1cac97c388a9feed5"]],0,[],{},{},{},"","",0.01,""],"marks":["f526795c 8000 910b44ba"]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('broken/1','note(text="from the dump: True")','51c8d48f2074b1170c9a495ce2b999dc','done',1,1,0,0,0,1,'27f0260a0a818e9293e6f4a7d637b9aa [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":37,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"]}]],false]',NULL,NULL);
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248935508,'tool',1,'host:20233','started','');
INSERT INTO "leases_event" VALUES(2,1799248935724,'tool',1,'host:20233','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(3,1799248935730,'tool',1,'host:20233','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(4,1799248935731,'tool',1,'host:20233','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(5,1799248935732,'tool',1,'host:20233','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(6,1799248935743,'tool',1,'host:20233','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(7,1799248935743,'tool',1,'host:20233','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(8,1799248936076,'typed',1,'host:20252','started','');
INSERT INTO "leases_event" VALUES(9,1799248936266,'typed',1,'host:20252','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(10,1799248936276,'typed',1,'host:20252','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(11,1799248936278,'typed',1,'host:20252','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(12,1799248936279,'typed',1,'host:20252','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(13,1799248936281,'typed',1,'host:20252','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(14,1799248936281,'typed',1,'host:20252','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(15,1799248936612,'agent',1,'host:20259','started','');
INSERT INTO "leases_event" VALUES(16,1799248936826,'agent',1,'host:20259','effect_started','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(17,1799248936832,'agent',1,'host:20259','effect_done','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(18,1799248936836,'agent',1,'host:20259','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(19,1799248936837,'agent',1,'host:20259','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(20,1799248936840,'agent',1,'host:20259','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(21,1799248936840,'agent',1,'host:20259','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(22,1799248937206,'asked/1',1,'host:20275','started','');
INSERT INTO "leases_event" VALUES(23,1799248938922,'asked/1',1,'host:20275','effect_started','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(24,1799248938925,'asked/1',1,'host:20275','effect_done','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(25,1799248938928,'asked/1',1,'host:20275','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(26,1799248938943,'asked/1',1,'host:20275','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(27,1799248938958,'asked/1',1,'host:20275','succeeded','in 2s');
INSERT INTO "leases_event" VALUES(28,1799248938958,'broken/1',1,'host:20275','started','');
INSERT INTO "leases_event" VALUES(29,1799248938982,'broken/1',1,'host:20275','effect_started','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(30,1799248938988,'broken/1',1,'host:20275','effect_done','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(31,1799248938990,'broken/1',1,'host:20275','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(32,1799248938991,'broken/1',1,'host:20275','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(33,1799248939002,'broken/1',1,'host:20275','failed','RuntimeError: broken During task with name ''settle'' and id ''0a1024fe-3d79-3ae5-7d04-f954d7574cfb''Traceback (most recent call last):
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
During task with name ''settle'' and id ''0a1024fe-3d79-3ae5-7d04-f954d7574cfb''');
INSERT INTO "leases_event" VALUES(34,1799248939002,'broken/1',1,'host:20275','given_up','RuntimeError: broken During task with name ''settle'' and id ''0a1024fe-3d79-3ae5-7d04-f954d7574cfb''');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'2db4573ca75fc2bde28842aac032ba19');
CREATE TABLE leases_job (moved_to_leases_queue INTEGER);
CREATE TABLE leases_queue (
    number INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE,
    state TEXT NOT NULL CHECK (
    state = 'open' OR state = 'done' OR state = 'given up' OR state = 'cancelled'
    OR state = 'unknown'
),
    due INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch INTEGER NOT NULL DEFAULT 0,
    owner TEXT,
    place TEXT,
    reason TEXT,
    queue TEXT NOT NULL DEFAULT 'default', priority INTEGER NOT NULL DEFAULT 0, ready_at INTEGER NOT NULL DEFAULT 0, result_error TEXT, result TEXT, payload TEXT
);
INSERT INTO "leases_queue" VALUES(1,'tool','given up',1799248935743,1,1,NULL,NULL,'RuntimeError: broken','tools',0,1799248935504,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(2,'typed','given up',1799248936281,1,1,NULL,NULL,'RuntimeError: broken','tools',0,1799248936073,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(3,'agent','given up',1799248936840,1,1,NULL,NULL,'RuntimeError: broken','agents',0,1799248936599,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(4,'asked/1','done',0,1,1,NULL,NULL,NULL,'turns',0,1799248937198,NULL,'""',NULL);
INSERT INTO "leases_queue" VALUES(5,'broken/1','given up',1799248939002,1,1,NULL,NULL,'RuntimeError: broken During task with name ''settle'' and id ''0a1024fe-3d79-3ae5-7d04-f954d7574cfb''','turns',0,1799248937198,NULL,NULL,NULL);
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(4);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('tool',1,0,0,NULL);
INSERT INTO "sink" VALUES('typed',1,0,0,NULL);
INSERT INTO "sink" VALUES('agent',1,0,0,NULL);
INSERT INTO "sink" VALUES('asked/1',1,1,0,'done');
INSERT INTO "sink" VALUES('asked',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken/1',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken',1,0,0,NULL);
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
COMMIT;
