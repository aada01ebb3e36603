-- Written at 1799248934456
BEGIN TRANSACTION;
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID
 ;
INSERT INTO "lease" VALUES('agent','host:19983',1,0,NULL);
INSERT INTO "lease" VALUES('asked','turn d1ea3d13797a2716d259dad9351b7a24/1 on host:20028',1,0,NULL);
INSERT INTO "lease" VALUES('asked/1','host:20028',1,1799248959802,'done');
INSERT INTO "lease" VALUES('backoff','host:20195',1,0,NULL);
INSERT INTO "lease" VALUES('broken','turn 4b21f2899d12d42c2b8e30ff08e0ec76/1 on host:20028',1,0,NULL);
INSERT INTO "lease" VALUES('broken/1','host:20028',1,0,NULL);
INSERT INTO "lease" VALUES('crashed','host:20119',2,1799248934108,NULL);
INSERT INTO "lease" VALUES('dead','host:20195',1,1799249534446,NULL);
INSERT INTO "lease" VALUES('done','host:20195',1,1799248964401,'done');
INSERT INTO "lease" VALUES('echo','host:19898',1,1799248956387,'done');
INSERT INTO "lease" VALUES('failed','host:20168',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/backoff.txt','host:20195',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/dead.txt','host:20195',1,1799249534448,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/done.txt','host:20195',1,0,NULL);
INSERT INTO "lease" VALUES('file:///srv/app/given up.txt','host:20195',1,0,NULL);
INSERT INTO "lease" VALUES('forgotten','',1,0,NULL);
INSERT INTO "lease" VALUES('given up','host:20195',1,0,NULL);
INSERT INTO "lease" VALUES('listed','host:20024',1,0,NULL);
INSERT INTO "lease" VALUES('marked','host:19940',1,0,NULL);
INSERT INTO "lease" VALUES('once','host:20195',1,1799248964359,'done');
INSERT INTO "lease" VALUES('paid','host:19902',1,0,NULL);
INSERT INTO "lease" VALUES('paid again','host:19902',2,0,NULL);
INSERT INTO "lease" VALUES('resolved','host:20168',1,0,NULL);
INSERT INTO "lease" VALUES('running','host:20168',1,1799249534082,NULL);
INSERT INTO "lease" VALUES('sent','host:20168',1,1799248964013,'done');
INSERT INTO "lease" VALUES('tool','host:19948',1,0,NULL);
INSERT INTO "lease" VALUES('typed','host:19966',1,0,NULL);
INSERT INTO "lease" VALUES('uncounted','host:20155',1,1799249533549,NULL);
INSERT INTO "lease" VALUES('unknown','host:20168',1,0,NULL);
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
INSERT INTO "leases_effect" VALUES('marked','mail','7352624386c245150116248e24f16a1c','done',1,1,0,0,0,1,'e80edb2e792ecc0aee0c1cfe4a139b18 [{},[[null,"","",{"tick":3,"act":[[],null,[],false,0,[],false]}]],false]',NULL,'["marked","mail"]');
INSERT INTO "leases_effect" VALUES('marked','refund','218a08a3a5c9ace7be14440e96ccaf75','done',1,1,0,0,0,1,'d16068a189990c860a54cc6f7e61e128 [{},[[null,"","",{"tick":7,"act":[[],null,[],false,0,[],false]}]],false]',NULL,'["marked","refund"]');
INSERT INTO "leases_effect" VALUES('tool','send(to="ada")','e73ceadb732ecef36ba87d1cd868dd35','done',2,2,0,0,0,1,'1501e6718574ed4ceba48c5bf93ccb13 [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]',NULL,'"sent"');
INSERT INTO "leases_effect" VALUES('typed','send(to="ada")','aa689f6f954b6fa0b14467cc4fac4065','done',2,2,0,0,0,1,'19bd00df883330f8902ddb86da7d62ea [{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"d3acc91467a03907038203981d201a77","options":"32c0476dbd750f2de54decf47644cfda","return":"Letter"},[[{"to":"982c2f9e71df354525a6c3c60fe5f63c","letter":"c1a9dab7b2e670d38026bd96939d8377","body":"cbfeda2b1f044ccca4ea9dac0fe08a34","options":"32c0476dbd750f2de54decf47644cfda"},"builtins.LookupError","no",[["no"],{}]],[null,"","",{"details":{"letter c1a9dab7b2e670d38026bd96939d8377":"0850451c1bd63f7380a4ceb0b1e557eb"}}]],false]',NULL,'{"lines":["sent"]}');
INSERT INTO "leases_effect" VALUES('agent','model/4bb4c7057f6b2b040563ce1cee67e778/0','03af81466662e319398840fba65b3753','done',1,1,1,0,0,1,'cf1863ef6c522a72adddbcadd55b41d1 [{},[[null,"","",{"tick":5,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.01,""]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('agent','act()','2a970479412a9393fedc945525c3a734','done',1,1,0,0,0,1,'ca6bb541995b00b422090b36d478b0d0 [{"call":"06ac2a64a0644254ede69d71b428eb9b"},[[null,"","",{"tick":9,"identity":"6bab02028ccb81b0f5386e3fb5fca689/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]',NULL,'["agent","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('listed','model/af1f7357df07a83e61fa60310ff92e9a/0','0884629acb59f394c94ceac80ff62e82','done',1,1,1,0,0,1,'3953955f326f90744f927dce4d13c28c [{},[[null,"","",{"tick":5,"request":[{},"5065e20ae1c75b10651f662e02f51ca7",[],0,[],{},{},{},"","",0.0,""]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ==",201]');
INSERT INTO "leases_effect" VALUES('listed','act()','8b0f8efca60ed89b913bb3a126ea85b9','done',1,1,0,0,0,1,'b64730bd8e316a26084f94cdbc196251 [{"call":"68c4715516f19bd843b6db8f25b18728"},[[null,"","",{"tick":10,"identity":"8a52721dfb56fa5993d219f2deed2067/1","place":"5065e20ae1c75b10651f662e02f51ca7"}]],false]',NULL,'["listed","from the dump: True"]');
INSERT INTO "leases_effect" VALUES('asked/1','model/39a927ec37054732daab643311f5c547/0','2c3921480198761b5a08b7b939dd20f1','done',1,1,1,0,0,1,'2e230781f3607eee45a8878ea66acfb4 [{},[[null,"","",{"tick":13,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"1c41214ebe2c61efb8c8b4d97e364c0c",[["a7869bf293a42ab8c569578be24b1f24","99b8fb0d8125dca73d83d311d28e4bd3"]],0,[],{},{},{},"","",0.01,""],"marks":["c66790da 8000 910b44ba"]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('asked/1','note(text="from the dump: True")','f00e53f477dd848b4fc19d01960c4654','done',1,1,0,0,0,1,'f45dc43480404068b2d1d1f16d86376f [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":17,"identity":"09551eae44316ed8945495d362303c17/1","place":"1c41214ebe2c61efb8c8b4d97e364c0c","marks":["c66790da 8000 910b44ba"]}]],false]',NULL,NULL);
INSERT INTO "leases_effect" VALUES('broken/1','model/4a543f45f3a6a026fc07dc75250a6fee/0','2a7f1bb7c0fad33f833d4a2751ed497b','done',1,1,1,0,0,1,'c47eb13ce524870cf4b188d3a7cc7642 [{},[[null,"","",{"tick":35,"request":[{"ec2149505842de855930786ca34418ee":"189575415bb099c26940cbbfcec85bce","9cbff9d866117aedb73543b08586d5c9":"a57cbbff4fd6d51090a4fb9842f58ad3"},"9aad0ac57b9fd97a4825f9e352290cf8",[["5061ec0544cd05cb2eda147fd5925a36","1e64da84e154a4c39c7dd6a439daa2e6"]],0,[],{},{},{},"","",0.01,""],"marks":["f526795c 8000 910b44ba"]}]],false]',NULL,'["application/json","eAGrVkrOyM9MTi1WsoquVipJrShRslJKK8rPVSjJSFVIKc0tsFIIKSpNVaqNrQUAWagPcQ=="]');
INSERT INTO "leases_effect" VALUES('broken/1','note(text="from the dump: True")','9f273d3ad4b974135a81f2c4eb8b197f','done',1,1,0,0,0,1,'6987881694430994aa2978cd35169a64 [{"text":"dd160cad8913067f39dab9d6bd4c17d4"},[[null,"","",{"tick":39,"identity":"f17c7edf4a4a552d9ccb0f9848a42710/1","place":"9aad0ac57b9fd97a4825f9e352290cf8","marks":["f526795c 8000 910b44ba"]}]],false]',NULL,NULL);
INSERT INTO "leases_effect" VALUES('sent','mail','148465972f372732345bc1a70dcdd523','done',1,1,0,0,0,1,'63f1957629d9718d065216ffe52b68f2',NULL,'["sent","mail"]');
INSERT INTO "leases_effect" VALUES('failed','mail','1af26e16d2442445a72346ed1e47bdac','done',1,1,0,0,0,1,'e2c45136858db84ff1e5eceb896d3f4d',NULL,'["failed","mail"]');
INSERT INTO "leases_effect" VALUES('unknown','mail','d712531cd38a47e037ef1a170beeef8b','open',1,1,0,0,0,1,'3462df635c6461923c57f6ae53b1e961','TimeoutError',NULL);
INSERT INTO "leases_effect" VALUES('resolved','mail','a601b73adb730c181c5cbce031476e57','done',1,1,0,0,1,1,'operator',NULL,'"found"');
INSERT INTO "leases_effect" VALUES('running','mail','9c2dd175a70e2c5bff7084d13fdce60b','done',1,1,0,0,0,1,'2b523a09fc8aa40e5df78c05c96e7327',NULL,'["running","mail"]');
CREATE TABLE leases_event (
    number INTEGER PRIMARY KEY,
    recorded_at INTEGER NOT NULL,
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL,
    worker TEXT NOT NULL,
    kind TEXT NOT NULL,
    detail TEXT NOT NULL
);
INSERT INTO "leases_event" VALUES(1,1799248926161,'',0,'host:19895','retention_changed','events are kept for 30d, up to a total of 5,000');
INSERT INTO "leases_event" VALUES(2,1799248926387,'echo',1,'host:19898','started','');
INSERT INTO "leases_event" VALUES(3,1799248926400,'echo',1,'host:19898','succeeded','in 7ms');
INSERT INTO "leases_event" VALUES(4,1799248926400,'forgotten',1,'host:19898','started','');
INSERT INTO "leases_event" VALUES(5,1799248926401,'forgotten',1,'host:19898','succeeded','in 0ms');
INSERT INTO "leases_event" VALUES(6,1799248926404,'forgotten',0,'host:19898','forgotten','');
INSERT INTO "leases_event" VALUES(7,1799248926744,'paid',1,'host:19902','started','');
INSERT INTO "leases_event" VALUES(8,1799248926750,'paid',1,'host:19902','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(9,1799248926750,'paid',1,'host:19902','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(10,1799248926750,'paid again',1,'host:19902','started','');
INSERT INTO "leases_event" VALUES(11,1799248926761,'paid again',1,'host:19902','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(12,1799248926761,'paid again',1,'host:19902','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(13,1799248926765,'paid again',0,'host:19902','forgotten','');
INSERT INTO "leases_event" VALUES(14,1799248926777,'paid again',2,'host:19902','started','');
INSERT INTO "leases_event" VALUES(15,1799248926793,'paid again',2,'host:19902','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 139, in pay
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(16,1799248926793,'paid again',2,'host:19902','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(17,1799248927126,'marked',1,'host:19940','started','');
INSERT INTO "leases_event" VALUES(18,1799248927143,'marked',1,'host:19940','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(19,1799248927144,'marked',1,'host:19940','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(20,1799248927145,'marked',1,'host:19940','effect_started','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(21,1799248927146,'marked',1,'host:19940','effect_done','step ''refund'', attempt 1');
INSERT INTO "leases_event" VALUES(22,1799248927147,'marked',1,'host:19940','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 201, in handle
    take_path(held)
  File "/srv/app/old_programs.py", line 193, in take_path
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(23,1799248927147,'marked',1,'host:19940','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(24,1799248927497,'tool',1,'host:19948','started','');
INSERT INTO "leases_event" VALUES(25,1799248927796,'tool',1,'host:19948','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(26,1799248927813,'tool',1,'host:19948','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(27,1799248927821,'tool',1,'host:19948','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(28,1799248927824,'tool',1,'host:19948','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(29,1799248927826,'tool',1,'host:19948','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(30,1799248927826,'tool',1,'host:19948','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(31,1799248928155,'typed',1,'host:19966','started','');
INSERT INTO "leases_event" VALUES(32,1799248928391,'typed',1,'host:19966','effect_started','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(33,1799248928397,'typed',1,'host:19966','effect_cleared','step ''send(to="ada")'', attempt 1');
INSERT INTO "leases_event" VALUES(34,1799248928400,'typed',1,'host:19966','effect_started','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(35,1799248928402,'typed',1,'host:19966','effect_done','step ''send(to="ada")'', attempt 2');
INSERT INTO "leases_event" VALUES(36,1799248928409,'typed',1,'host:19966','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 229, in call_tool
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(37,1799248928409,'typed',1,'host:19966','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(38,1799248928748,'agent',1,'host:19983','started','');
INSERT INTO "leases_event" VALUES(39,1799248928995,'agent',1,'host:19983','effect_started','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(40,1799248928998,'agent',1,'host:19983','effect_done','step ''model/4bb4c7057f6b2b040563ce1cee67e778/0'', attempt 1');
INSERT INTO "leases_event" VALUES(41,1799248929000,'agent',1,'host:19983','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(42,1799248929002,'agent',1,'host:19983','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(43,1799248929005,'agent',1,'host:19983','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(44,1799248929005,'agent',1,'host:19983','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(45,1799248929279,'listed',1,'host:20024','started','');
INSERT INTO "leases_event" VALUES(46,1799248929434,'listed',1,'host:20024','effect_started','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(47,1799248929436,'listed',1,'host:20024','effect_done','step ''model/af1f7357df07a83e61fa60310ff92e9a/0'', attempt 1');
INSERT INTO "leases_event" VALUES(48,1799248929443,'listed',1,'host:20024','effect_started','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(49,1799248929443,'listed',1,'host:20024','effect_done','step ''act()'', attempt 1');
INSERT INTO "leases_event" VALUES(50,1799248929445,'listed',1,'host:20024','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 266, in run_agent
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(51,1799248929445,'listed',1,'host:20024','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(52,1799248929802,'asked/1',1,'host:20028','started','');
INSERT INTO "leases_event" VALUES(53,1799248931444,'asked/1',1,'host:20028','effect_started','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(54,1799248931448,'asked/1',1,'host:20028','effect_done','step ''model/39a927ec37054732daab643311f5c547/0'', attempt 1');
INSERT INTO "leases_event" VALUES(55,1799248931450,'asked/1',1,'host:20028','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(56,1799248931459,'asked/1',1,'host:20028','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(57,1799248931473,'asked/1',1,'host:20028','succeeded','in 2s');
INSERT INTO "leases_event" VALUES(58,1799248931473,'broken/1',1,'host:20028','started','');
INSERT INTO "leases_event" VALUES(59,1799248931500,'broken/1',1,'host:20028','effect_started','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(60,1799248931501,'broken/1',1,'host:20028','effect_done','step ''model/4a543f45f3a6a026fc07dc75250a6fee/0'', attempt 1');
INSERT INTO "leases_event" VALUES(61,1799248931503,'broken/1',1,'host:20028','effect_started','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(62,1799248931508,'broken/1',1,'host:20028','effect_done','step ''note(text="from the dump: True")'', attempt 1');
INSERT INTO "leases_event" VALUES(63,1799248931523,'broken/1',1,'host:20028','failed','RuntimeError: broken During task with name ''settle'' and id ''7cd5a575-c079-1f6b-b6f3-2d97d4c0c09f''Traceback (most recent call last):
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
During task with name ''settle'' and id ''7cd5a575-c079-1f6b-b6f3-2d97d4c0c09f''');
INSERT INTO "leases_event" VALUES(64,1799248931523,'broken/1',1,'host:20028','given_up','RuntimeError: broken During task with name ''settle'' and id ''7cd5a575-c079-1f6b-b6f3-2d97d4c0c09f''');
INSERT INTO "leases_event" VALUES(65,1799248932091,'crashed',1,'host:20100','started','');
INSERT INTO "leases_event" VALUES(66,1799248933108,'crashed',2,'host:20119','taken_over','from host:20100, whose lease expired 17ms earlier');
INSERT INTO "leases_event" VALUES(67,1799248933549,'uncounted',1,'host:20155','started','');
INSERT INTO "leases_event" VALUES(68,1799248934013,'sent',1,'host:20168','started','');
INSERT INTO "leases_event" VALUES(69,1799248934029,'sent',1,'host:20168','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(70,1799248934030,'sent',1,'host:20168','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(71,1799248934031,'sent',1,'host:20168','succeeded','in 17ms');
INSERT INTO "leases_event" VALUES(72,1799248934031,'failed',1,'host:20168','started','');
INSERT INTO "leases_event" VALUES(73,1799248934032,'failed',1,'host:20168','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(74,1799248934033,'failed',1,'host:20168','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(75,1799248934034,'failed',1,'host:20168','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 169, in send_mail
    fail_while_filling()
  File "/srv/app/old_programs.py", line 37, in fail_while_filling
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(76,1799248934034,'failed',1,'host:20168','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(77,1799248934034,'unknown',1,'host:20168','started','');
INSERT INTO "leases_event" VALUES(78,1799248934037,'unknown',1,'host:20168','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(79,1799248934050,'unknown',1,'host:20168','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(80,1799248934050,'unknown',1,'host:20168','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(81,1799248934050,'resolved',1,'host:20168','started','');
INSERT INTO "leases_event" VALUES(82,1799248934052,'resolved',1,'host:20168','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(83,1799248934054,'resolved',1,'host:20168','failed','TimeoutErrorTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 165, in send_mail
    receipt = held.effect("mail", send)
              ^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/srv/app/old_programs.py", line 162, in send
    raise TimeoutError
TimeoutError');
INSERT INTO "leases_event" VALUES(84,1799248934054,'resolved',1,'host:20168','unknown','TimeoutError');
INSERT INTO "leases_event" VALUES(85,1799248934064,'resolved',1,'host:20168','resolved','step ''mail'', attempt 1: it took effect');
INSERT INTO "leases_event" VALUES(86,1799248934082,'running',1,'host:20168','started','');
INSERT INTO "leases_event" VALUES(87,1799248934092,'running',1,'host:20168','effect_started','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(88,1799248934093,'running',1,'host:20168','effect_done','step ''mail'', attempt 1');
INSERT INTO "leases_event" VALUES(89,1799248934359,'once',1,'host:20195','started','');
INSERT INTO "leases_event" VALUES(90,1799248934369,'once',1,'host:20195','succeeded','in 0ms');
INSERT INTO "leases_event" VALUES(91,1799248934382,'cancelled',0,'host:20195','cancelled','');
INSERT INTO "leases_event" VALUES(92,1799248934401,'done',1,'host:20195','started','');
INSERT INTO "leases_event" VALUES(93,1799248934411,'done',1,'host:20195','succeeded','published done.txt in 7ms');
INSERT INTO "leases_event" VALUES(94,1799248934411,'given up',1,'host:20195','started','');
INSERT INTO "leases_event" VALUES(95,1799248934417,'given up',1,'host:20195','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(96,1799248934417,'given up',1,'host:20195','given_up','RuntimeError: broken');
INSERT INTO "leases_event" VALUES(97,1799248934437,'backoff',1,'host:20195','started','');
INSERT INTO "leases_event" VALUES(98,1799248934446,'backoff',1,'host:20195','failed','RuntimeError: brokenTraceback (most recent call last):
  File "/srv/app/old_programs.py", line 76, in handle
    raise RuntimeError("broken")
RuntimeError: broken');
INSERT INTO "leases_event" VALUES(99,1799248934446,'dead',1,'host:20195','started','');
CREATE TABLE leases_generation (name TEXT NOT NULL PRIMARY KEY, generation TEXT NOT NULL);
INSERT INTO "leases_generation" VALUES('forgotten','e8269f007c8ac781c4fefaca76e4f2da');
INSERT INTO "leases_generation" VALUES('paid again','499886a7025e0e6ed32e229d14a1d28f');
CREATE TABLE leases_installation (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    id TEXT NOT NULL
);
INSERT INTO "leases_installation" VALUES(1,'7999123c5325e31f4459f85c1b23a8d5');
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
INSERT INTO "leases_queue" VALUES(1,'echo','done',0,1,1,NULL,NULL,NULL,'payloads',0,1799248926383,NULL,'{"text":"\u00e9"}','{"text":"\u00e9"}');
INSERT INTO "leases_queue" VALUES(2,'later','open',1799249526410,0,0,NULL,NULL,NULL,'payloads',0,1799248926410,NULL,NULL,'[1,null]');
INSERT INTO "leases_queue" VALUES(3,'urgent','open',0,0,0,NULL,NULL,NULL,'payloads',3,1799248926418,NULL,NULL,'2');
INSERT INTO "leases_queue" VALUES(4,'paid','given up',1799248926750,1,1,NULL,NULL,'RuntimeError: broken','operations',0,1799248926732,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(5,'paid again','given up',1799248926793,1,2,NULL,NULL,'RuntimeError: broken','operations',0,1799248926773,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(6,'marked','given up',1799248927147,1,1,NULL,NULL,'RuntimeError: broken','marks',0,1799248927122,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(7,'tool','given up',1799248927826,1,1,NULL,NULL,'RuntimeError: broken','tools',0,1799248927435,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(8,'typed','given up',1799248928409,1,1,NULL,NULL,'RuntimeError: broken','tools',0,1799248928143,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(9,'agent','given up',1799248929005,1,1,NULL,NULL,'RuntimeError: broken','agents',0,1799248928742,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(10,'listed','given up',1799248929445,1,1,NULL,NULL,'RuntimeError: broken','agents',0,1799248929274,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(11,'asked/1','done',0,1,1,NULL,NULL,NULL,'turns',0,1799248929798,NULL,'""',NULL);
INSERT INTO "leases_queue" VALUES(12,'broken/1','given up',1799248931523,1,1,NULL,NULL,'RuntimeError: broken During task with name ''settle'' and id ''7cd5a575-c079-1f6b-b6f3-2d97d4c0c09f''','turns',0,1799248929798,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(13,'crashed','open',1799248937108,2,2,'host:20119',NULL,'its worker died','crashed',0,1799248932086,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(14,'uncounted','open',0,0,1,'',NULL,NULL,'uncounted',0,1799248933534,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(15,'sent','done',0,1,1,NULL,NULL,NULL,'effects',0,1799248934009,NULL,'["sent","mail"]',NULL);
INSERT INTO "leases_queue" VALUES(16,'failed','given up',1799248934034,1,1,NULL,NULL,'RuntimeError: broken','effects',0,1799248934009,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(17,'unknown','unknown',1799248934050,1,1,NULL,NULL,'TimeoutError','effects',0,1799248934009,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(18,'resolved','open',0,0,1,NULL,NULL,NULL,'effects',0,1799248934064,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(19,'running','open',0,1,1,'host:20168',NULL,NULL,'effects',1,1799248934070,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(20,'waiting','open',0,0,0,NULL,NULL,NULL,'effects',0,1799248934074,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(21,'done','done',0,1,1,NULL,NULL,NULL,'default',0,1799248934375,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(22,'given up','given up',1799248934417,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248934375,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(23,'cancelled','cancelled',0,0,0,NULL,NULL,NULL,'default',0,1799248934375,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(24,'backoff','open',1799248935446,1,1,NULL,NULL,'RuntimeError: broken','default',0,1799248934431,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(25,'dead','open',0,1,1,'host:20195','/srv/app/.dead.txt.leases-9lmln3799po1xlk',NULL,'default',0,1799248934431,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(26,'z waiting','open',0,0,0,NULL,NULL,NULL,'default',0,1799248934431,NULL,NULL,NULL);
INSERT INTO "leases_queue" VALUES(27,'a waiting é','open',0,0,0,NULL,NULL,NULL,'default',0,1799248934431,NULL,NULL,NULL);
CREATE TABLE leases_retention (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    max_age_ms INTEGER CHECK (max_age_ms >= 1),
    max_events INTEGER CHECK (max_events >= 1)
);
INSERT INTO "leases_retention" VALUES(1,NULL,5000);
CREATE TABLE leases_schema (version INTEGER PRIMARY KEY);
INSERT INTO "leases_schema" VALUES(4);
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
INSERT INTO "sink" VALUES('echo',1,1,0,'done');
INSERT INTO "sink" VALUES('forgotten',1,0,0,NULL);
INSERT INTO "sink" VALUES('paid',1,0,0,NULL);
INSERT INTO "sink" VALUES('paid again',2,0,0,NULL);
INSERT INTO "sink" VALUES('marked',1,0,0,NULL);
INSERT INTO "sink" VALUES('tool',1,0,0,NULL);
INSERT INTO "sink" VALUES('typed',1,0,0,NULL);
INSERT INTO "sink" VALUES('agent',1,0,0,NULL);
INSERT INTO "sink" VALUES('listed',1,0,0,NULL);
INSERT INTO "sink" VALUES('asked/1',1,1,0,'done');
INSERT INTO "sink" VALUES('asked',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken/1',1,0,0,NULL);
INSERT INTO "sink" VALUES('broken',1,0,0,NULL);
INSERT INTO "sink" VALUES('crashed',2,0,0,NULL);
INSERT INTO "sink" VALUES('uncounted',1,0,0,NULL);
INSERT INTO "sink" VALUES('sent',1,1,0,'done');
INSERT INTO "sink" VALUES('failed',1,0,0,NULL);
INSERT INTO "sink" VALUES('unknown',1,0,0,NULL);
INSERT INTO "sink" VALUES('resolved',1,0,0,NULL);
INSERT INTO "sink" VALUES('running',1,0,0,NULL);
INSERT INTO "sink" VALUES('once',1,1,0,'done');
INSERT INTO "sink" VALUES('done',1,1,0,'done');
INSERT INTO "sink" VALUES('file:///srv/app/done.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('given up',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/given up.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('backoff',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/backoff.txt',1,0,0,NULL);
INSERT INTO "sink" VALUES('dead',1,0,0,NULL);
INSERT INTO "sink" VALUES('file:///srv/app/dead.txt',1,0,0,NULL);
CREATE INDEX leases_event_name ON leases_event (substr(name, 1, 500), (number + 0));
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
;
CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open';
COMMIT;
