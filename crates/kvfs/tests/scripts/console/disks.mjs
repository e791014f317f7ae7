// Draining and removing disks on the Servers page, and what Activity says about disks and servers.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { eventually, HOST, ROOT } from './store.mjs';

const SETTINGS = { KVFS_REBALANCE_AFTER: '0s', KVFS_GC_INTERVAL: '500ms', KVFS_SEGMENTS: 'false' };

/** The third server has two disks, so each of them has a shard of every stripe in 4+2. */
const DISKS = [
  ['d1', 'd2', 'd3'],
  ['d1', 'd2', 'd3'],
  ['d1', 'd2'],
];

/** Returns `number` objects that are long enough for the erasure code. */
const large = (name, number) =>
  Object.fromEntries(Array.from({ length: number }, (_, nth) => [`${name}${nth}`, randomBytes(2 << 20)]));

export async function disks({ tab, store, step, isLong }) {
  const start = (nth, more) => store.start(nth, { disks: DISKS[nth], ...SETTINGS, ...more });
  await start(0, { KVFS_S3_AUDIT_LOG: 'audit.log' });
  await Promise.all([start(1), start(2)]);
  await store.shell('kvfs cluster redundancy 4+2');
  await store.reaches('safe');
  await store.bucket('data', large('kept', 4));
  await tab.signIn(ROOT);

  const status = () => store.admin('GET', 'status');
  const { nodes } = await status();
  const diskOf = (server, slot) => nodes.find(it => it.addr.startsWith(`${slot}.${server}.`));
  const current = async ({ addr }) => (await status()).nodes.find(it => it.addr === addr);
  const rowOf = ({ disk }, pattern) => tab.shows('.list tr', new RegExp(`^${disk} .*${pattern.source}`, 'm'));
  const open = async page => {
    await tab.run('document.querySelector("dialog").close()');
    await tab.open(page);
  };

  await step('a check says that it has found a missing file', async () => {
    const folder = `${store.home}/gamma/d1`;
    const files = readdirSync(folder, { recursive: true }).map(name => `${folder}/${name}`);
    rmSync(files.find(path => /[0-9a-f]{60}$/.test(path) && statSync(path).size >= 1 << 18));
    await open('/');
    await tab.press('Check now');
    await tab.shows('main', /The check has ended\. It has found 1 missing or damaged file/);
    await open('/activity');
    await tab.shows('.events', /a check has found 1 missing or damaged file/);
  });

  await step('a drain and a removal warn if they lower the protection', async () => {
    for (const action of ['Drain', 'Remove']) {
      await open('/servers');
      await tab.press(`${action} ${diskOf('gamma', 2).disk}`);
      await tab.shows('dialog', /some objects no longer survive the loss of a server/);
    }
    assert.equal((await current(diskOf('gamma', 2))).state, 'In');
  });

  await step('a preview that was closed stays closed', async () => {
    await open('/servers');
    await tab.run(() => {
      const { fetch } = window;
      const gate = Promise.withResolvers();
      const answers = [];
      window.fetch = (url, options) => {
        if (!/drain|plan/.test(url)) return fetch(url, options);
        answers.push(gate.promise.then(() => new Response('{"warnings": [], "nodes": []}')));
        return answers.at(-1);
      };
      window.answer = async () => {
        gate.resolve();
        // Two further requests of the page show that it has handled the responses.
        await Promise.all(answers);
        for (const _ of [1, 2]) await fetch('/healthz');
        window.fetch = fetch;
      };
    });
    await tab.press(`Drain ${diskOf('beta', 3).disk}`);
    await tab.shows('dialog', /Computing/);
    await tab.key('Escape');
    await tab.run('window.answer()');
    assert.equal(await tab.count('dialog[open]'), 0);
  });

  await step('a wrong weight is explained', async () => {
    await open('/servers');
    for (const weight of ['abc', '1.5', '-1']) {
      await tab.dialog(`Labels ${diskOf('beta', 3).disk}`, { weight }, { refusal: /is not a whole number above 0/ });
    }
  });

  await step('a drained disk with only deleted data says so, and can be removed', async () => {
    const disk = diskOf('alpha', 3);
    const deleted = large('deleted', 12);
    await store.write('data', deleted);
    await store.write('data', Object.fromEntries(Object.keys(deleted).map(key => [key, null])));
    await eventually(async () => assert((await status()).garbage >= 12));
    await open('/servers');
    await tab.dialog(`Drain ${disk.disk}`);
    await eventually(async () => assert.equal((await store.admin('POST', 'repair/run')).left, 0));
    await open('/servers');
    await rowOf(disk, /Only files of deleted objects are left.* draining/);
    assert((await current(disk)).copies > 0, 'a drain must not collect garbage');

    await tab.dialog(`Remove ${disk.disk}`);
    assert.equal(tab.command, `kvfs disk remove ${disk.disk}`);
    await tab.shows('.notice', new RegExp(`${disk.disk} was removed`));
    assert.equal(await current(disk), undefined);
  });

  await step('a removed disk can be detached, and the page says how to add one', async () => {
    const disk = diskOf('alpha', 3);
    await open('/servers');
    await rowOf(disk, /Leave it out at the next start/);
    await tab.inspect('removed-disk');
    await tab.press(`Detach ${disk.disk}`);
    await tab.press(await tab.shows('dialog .main', /Detach/));
    await rowOf(disk, /detached/);
    await open('/servers');
    await tab.press('Add a disk');
    await tab.shows('dialog', /KVFS_DISKS/);
  });

  await step('Activity tells a drain from its end, and finds a removed disk', async () => {
    const { disk } = diskOf('beta', 3);
    await store.shell(`kvfs disk drain ${disk}`);
    await open('/servers');
    await tab.dialog(`Use again ${disk}`);
    await open('/activity');
    await tab.shows('.events tr', new RegExp(`${disk} is no longer being drained admin`));
    await tab.fill({ search: diskOf('alpha', 3).disk });
    await tab.shows('.events', /was removed/);
  });

  await step('the audit log has the steps of a drain and a removal, with their caller', () =>
    eventually(() => {
      const lines = readFileSync(`${store.home}/alpha/audit.log`, 'utf8').trim().split('\n').map(JSON.parse);
      for (const request of ['POST /v1/admin/dns/drain', 'POST /v1/admin/gc/run', 'DELETE /v1/admin/dns']) {
        const { access_key, address, id } = lines.find(line => line.resource === request);
        assert.deepEqual([access_key, address], [ROOT.id, HOST], request);
        assert.notEqual(id, '-', request);
      }
    }),
  );

  await step('a backup that has never run does not count', async () => {
    await store.shell(`kvfs --client ${store.home}/alpha/kvfs-data/client.toml backup add idle > idle.key`);
    assert.match(JSON.stringify(await store.admin('GET', 'doctor')), /no-backup/);
  });

  await step('the page recovers from an outage by itself', async () => {
    await tab.run(async () => {
      const { fetch } = window;
      const outage = async () => new Response('{"error": "there is no leader"}', { status: 503 });
      window.fetch = (url, options) => (/admin\/(status|servers)/.test(url) ? outage() : fetch(url, options));
      window.recover = () => Object.assign(window, { fetch });
    });
    await tab.run(async () => Object.assign((await import('/ui/state.js')).state, { status: undefined }));
    await open('/servers');
    await tab.shows('main', /There is no leader/);
    await tab.run('void window.recover()');
    await tab.shows('h1', /^3 servers and \d disks are up$/);
  });

  await step('a dead server gets no copies, and appears in Activity', async () => {
    const disk = diskOf('gamma', 1);
    await store.kill(2);
    await open('/servers');
    await rowOf(diskOf('gamma', 2), /down/);
    await tab.press(`Continue without it ${disk.disk}`);
    const action = await tab.shows('dialog .main', /Continue without/);
    assert.doesNotMatch(await tab.text('dialog'), /to gamma/);
    await tab.press(action);
    await tab.lacks('dialog form');

    await open('/activity');
    await tab.shows('.events tr', new RegExp(`${disk.disk} was given up.*: it did not respond admin`));
    await tab.fill({ kind: 'coordinators' });
    await tab.shows('.events', /Server gamma does not respond/);
  });

  await step('a full disk is shown, and a drain without space is refused', async () => {
    await start(2, { KVFS_RESERVE_BYTES: '1000TiB' });
    await open('/servers');
    await rowOf(diskOf('gamma', 1), /full/);
    await tab.press(`Drain ${diskOf('gamma', 2).disk}`);
    await tab.shows('dialog', /would find no room/);
    assert.equal(await tab.count('dialog .main'), 0);
  });
  if (!isLong) return;

  await step('a removal converts the objects only after a second confirmation', async () => {
    await store.kill(2);
    await start(2);
    await store.reaches('safe');
    await store.shell(`kvfs disk remove ${diskOf('beta', 3).disk}`);
    const { disk } = diskOf('beta', 2);
    await open('/servers');
    await tab.dialog(`Drain ${disk}`, {}, { refusal: /choose Remove/ });
    await tab.dialog(`Remove ${disk}`, {}, { result: /Convert the objects/ });
    assert.equal((await store.admin('GET', 'servers/redundancy')).ec, '4+2');

    await tab.press(`Remove ${disk}`);
    await tab.press(await tab.shows('dialog .main', /^Remove/));
    await tab.press('Convert and remove');
    await tab.shows('.notice', new RegExp(`${disk} was removed.*converted objects`));
    assert.equal((await status()).data.stripes, 0);
  });

  await step('a server is removed', async () => {
    await open('/servers');
    await tab.dialog('Remove the server gamma');
    await tab.shows('.notice', /gamma was removed\. You can switch it off\. Now two servers are left/);
    await tab.shows('h1', /^2 servers/);
  });
}
