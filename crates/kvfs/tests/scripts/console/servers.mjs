// The pages about the cluster, while servers join and die.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { eventually, ROOT } from './store.mjs';

const CHECKS = readFileSync(new URL('settings-in-page.js', import.meta.url), 'utf8');

export async function servers({ tab, store, step, isLong }) {
  const disks = ['d1', 'd2'];
  await store.start(0, { disks });
  await tab.signIn(ROOT);
  await step('disks by mount point, and a server that joins', async () => {
    await tab.open('/nodes');
    await tab.shows('h1', /^1 server and 2 disks are up$/);
    await tab.shows('tbody', /^alpha up 192\.0\.2\.1:9002.*metadata leader.*version \d.*alpha:\S*d1.*alpha:\S*d2/);
    await tab.press('Add a server');
    await tab.shows('dialog pre', /^KVFS_CLUSTER_SECRET=… kvfs server --join 192\.0\.2\.1\S* DISK/);
    await tab.key('Escape');
    await store.start(1, { disks });
    await tab.shows('h1', /^2 servers and 4 disks are up$/);
    await tab.shows('tbody', /^beta up (?!.*alpha).*beta:\S*d1.*beta:\S*d2/m);
  });

  for (const name of ['versioning', 'lifecycle', 'foreignRules', 'concurrentRules', 'redundancy']) {
    await step(name, () => tab.run(`(() => { ${CHECKS}\n return globalThis.checks.${name}() })()`));
  }

  await step('the ages of each backup', async () => {
    const add = `kvfs --client ${store.home}/alpha/kvfs-data/client.toml backup add`;
    await store.shell(`${add} far > far.key && ${add} idle > idle.key`);
    await store.shell(`kvfs backup run far --from ${store.url} --key far.key --once`);
    await tab.open('/');
    await tab.shows(
      'main',
      /far: the newest point is \d+ \w+ old; checked \d+ \w+ ago\. idle: no complete point is known; no check is known/,
    );
  });

  await step('"safe" is shown only for that verdict', async () => {
    const safe = await tab.run(async () => {
      const { titleOf } = await import('/ui/overview.js');
      const data = { state: 'safe', chunks: 1, stripes: 0, disks_may_fail: 1 };
      return ['safe', 'unprotected', 'checking', 'reduced', 'unreadable', 'unavailable', 'moving', 'newer'].filter(
        code => /safe/i.test(titleOf({ data, health: { code } })),
      );
    });
    assert.deepEqual(safe, ['safe']);
  });

  if (isLong) {
    await step('an expired key is not called disabled', async () => {
      const { id } = await store.user('guest', '--expires 10s');
      await eventually(async () =>
        assert(!(await store.admin('GET', 'keys/all')).keys.find(it => it.id === id).is_enabled),
      );
      await tab.open('/keys');
      await tab.shows('main', new RegExp(`${id}\\s*expired`));
    });

    await step('a disk is drained and a key disabled, also by the commands that the dialogs show', async () => {
      const node = async () => (await store.admin('GET', 'status')).nodes.at(-1);
      const { disk } = await node();
      const { id } = await store.user('app', '--read rules');
      const isEnabled = async () => (await store.admin('GET', 'keys/all')).keys.find(it => it.id === id).is_enabled;
      for (const [page, off, on, isOn] of [
        ['/servers', `Drain ${disk}`, `Use again ${disk}`, async () => (await node()).state === 'In'],
        ['/keys', `Disable ${id}`, `Enable ${id}`, isEnabled],
      ]) {
        await tab.open(page);
        const commands = [];
        for (const control of [off, on]) {
          await tab.dialog(control);
          assert.equal(await isOn(), control === on);
          commands.push(tab.command);
        }
        for (const line of commands) {
          await store.shell(line);
          assert.equal(await isOn(), line === commands[1]);
        }
      }
    });

    await step('a disk is detached and attached', async () => {
      const node = async () => (await store.admin('GET', 'status')).nodes.at(-1);
      const { disk } = await node();
      await eventually(async () => assert.equal((await store.admin('GET', 'status')).data.state, 'safe'), 120);
      await tab.open('/servers');
      await tab.dialog(`Detach ${disk}`);
      assert.equal(tab.command, `kvfs disk detach ${disk}`);
      await tab.shows('.list', /The disk is detached/);
      await tab.dialog(`Attach ${disk}`);
      assert.equal(tab.command, `kvfs disk attach ${disk}`);
      await tab.shows('h1', /^2 servers and 4 disks are up$/);
    });
  }

  await step('a dead server', async () => {
    await store.kill(1);
    await tab.open('/servers');
    await tab.shows('h1', /^1 of 2 servers and 2 of 4 disks are up$/);
    await tab.shows('.server', /^beta down/m);
  });

  await step('the charts show these requests, and a user may not read them', async () => {
    const fields = ['s3_requests_per_s', 'received_bytes_per_s', 'sent_bytes_per_s', 'p99_seconds', 'used_bytes'];
    await eventually(async () => {
      const { samples } = await store.admin('GET', 'traffic/cluster');
      assert(fields.every(field => samples.some(it => it[field] > 0)));
    }, 90);
    await tab.open('/traffic');
    assert.equal(await tab.count('.plot'), 5);
    await tab.reach('Requests, by time');
    await tab.key('End');
    await eventually(async () => {
      const reading = await tab.text('.chart:has(:focus .cursor) strong');
      await tab.key('ArrowLeft');
      assert(Number.parseFloat(reading) > 0);
    });

    const user = await store.signIn(await store.user('visitor', '--read rules'));
    for (const route of ['traffic', 'traffic/cluster']) {
      for (const [session, status] of [
        [null, 401],
        [user, 403],
      ]) {
        assert.equal((await store.send('GET', `/v1/admin/${route}`, { session })).status, status);
      }
    }
  });
}

/** Leads a store through its states. The open page must follow, with the code and the words of `kvfs status`. */
export async function verdicts({ tab, store, step }) {
  const plain = text => text.toLowerCase().replace(/[`.]/g, '');
  const agree = code =>
    step(code, () =>
      eventually(async () => {
        const { verdict, health } = JSON.parse(await store.shell('kvfs status --output json || true'));
        assert.equal(verdict.code, code);
        assert.equal(await tab.run('document.querySelector("h1").dataset.verdict'), code);
        assert.equal(plain(await tab.text('.headline')), plain(health.data[0]));
        const shown = plain(await tab.text('.answers'));
        for (const text of [health.clients, ...health.failures, health.advice ?? ''])
          assert(shown.includes(plain(text)), text);
        if (['safe', 'reduced'].includes(code)) {
          const { complete, incomplete, unreadable } = health.counts;
          assert.deepEqual((await tab.text('.ladder tbody')).match(/\d+/g).map(Number), [
            complete,
            incomplete,
            unreadable,
          ]);
        }
      }, 120),
    );
  const objects = name =>
    Object.fromEntries(Array.from({ length: 40 }, (_, nth) => [nth, `${name}${nth}`.repeat(2000)]));

  await store.start(0);
  await store.bucket('copies', objects('a'));
  await tab.signIn(ROOT);
  await agree('unprotected');

  await store.start(1);
  await store.start(2);
  await agree('safe');

  await store.kill(2);
  await agree('reduced');

  await store.start(2);
  await store.bucket('single');
  await store.admin('PUT', 'bucket/policy?bucket=single', { copies: 1, write_quorum: 1 });
  await agree('safe');
  await store.write('single', objects('b'));
  await store.kill(2);
  await agree('unreadable');

  await store.kill(1);
  await agree('unavailable');
}
