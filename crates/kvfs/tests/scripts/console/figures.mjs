// The figures of the overview and of the charts, and the live list of requests.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, HOST, ROOT } from './store.mjs';

/** The time for which a slow upload withholds its body, and the lower bound of its latency bucket, in ms. */
const SLOW = 3000;
const SLOW_BUCKET = 2500;

export async function figures({ tab, store, step }) {
  // Each server has one file system of 1.42 GiB. Two disks of the first server share it.
  const mounts = [`${store.home}/alpha/mnt`, `${store.home}/beta/mnt`];
  for (const path of mounts) {
    mkdirSync(path, { recursive: true });
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=1450m', 'tmpfs', path]);
  }
  await store.start(0, { disks: ['mnt/d1', 'mnt/d2'] });
  await store.start(1, { disks: ['mnt/d1'] });
  await store.bucket('load', { 'small.txt': 'small' });
  await tab.signIn(ROOT);

  await step('the median is that of the requests of all servers', async () => {
    const [median, slowest] = await duringLoad(store, () =>
      eventually(async () => {
        await tab.open('/requests');
        const times = (await readings(tab, 'Latency')).map(milliseconds);
        assert(times[1] >= SLOW_BUCKET, 'the slow requests are not measured yet');
        return times;
      }),
    );
    assert(median < SLOW_BUCKET, `the median is ${median} ms, and the 99th percentile ${slowest} ms`);
  });

  await step('the capacity counts a shared file system once', async () => {
    await eventually(async () => {
      await tab.open('/requests');
      assert.equal((await readings(tab, 'Capacity'))[1], '2.83 GiB');
    });
  });

  await step('the size of a disk has three digits', async () => {
    await tab.open('/');
    await tab.shows('.domains .node .small', /^(.* of 1\.42 GiB\n?){3}$/);
    const parts = await tab.run(async () => {
      const { part } = await import('/ui/text.js');
      return [part(1.26 * 2 ** 30, 1.42 * 2 ** 30), part(20 * 2 ** 30, 4e12)];
    });
    assert.deepEqual(parts, ['1.26 of 1.42 GiB', '20.0 GiB of 3.64 TiB']);
  });

  await step('the list of requests continues after an explanation, and says when it stands still', async () => {
    await store.send('DELETE', '/absent');
    await tab.open('/requests?trace');
    await tab.click('Why? DeleteBucket absent', 'Close');
    await tab.send('Input.dispatchMouseEvent', { type: 'mouseMoved', x: 5, y: 5 });
    await store.write('load', { 'after-the-click.txt': 'new' });
    await tab.shows('.trace', /after-the-click/);

    await tab.key('Tab');
    await tab.reach('Why? DeleteBucket absent');
    await tab.shows('#live', /^Paused while the focus is in the list/);
    await tab.inspect('trace-paused');
    await tab.reach('Pause');
    await store.write('load', { 'after-the-keys.txt': 'new' });
    await tab.shows('.trace', /after-the-keys/);
  });

  await step('a setting that the console has not found is no error', async () => {
    await store.bucket('plain');
    await tab.open('/buckets/plain/?settings');
    await tab.run(async () => (await import('/ui/api.js')).readSetting('plain', '', 'lifecycle'));
    const link = await store.ok('POST', '/v1/session/link', JSON.stringify({ path: '/plain/typo.txt', seconds: 600 }));
    assert.equal((await store.send('GET', JSON.parse(link).url, { session: null })).status, 404);

    await tab.open('/requests?trace');
    await tab.fill({ bucket: 'plain', errors: true });
    await tab.press('Filter');
    await tab.shows('.copyable', /--errors/);
    await tab.shows('.trace tbody', /typo\.txt/);
    assert.doesNotMatch(await tab.text('.trace tbody'), /GetBucket|GetPublicAccessBlock|Configuration/);

    await tab.fill({ status: '404', errors: false });
    await tab.press('Filter');
    await tab.shows('.trace tbody', /Lifecycle/);
  });

  await step('the number of requests names the server that it lacks', async () => {
    await store.kill(1);
    await tab.open('/');
    await tab.shows('.tiles', /Requests [\d,]+ [^;]*; without beta \(no response\)/);
  });
  execFileSync('umount', ['--lazy', ...mounts]);
}

/** Returns the values in the legend of the chart whose title begins with `title`. */
const readings = (tab, title) =>
  tab.run(start => {
    const chart = [...document.querySelectorAll('.chart')].find(it => it.textContent.trim().startsWith(start));
    return [...chart.querySelectorAll('strong')].map(it => it.textContent);
  }, title);

const milliseconds = text => Number.parseFloat(text) * (text.endsWith(' ms') ? 1 : 1000);

/** Runs `work` while the first server gets ten quick requests for each slow one of the second server. */
async function duringLoad(store, work) {
  let isOver = false;
  const uploads = [];
  async function send() {
    while (!isOver) {
      for (let nth = 0; nth < 10; nth += 1) await store.ok('HEAD', '/load/small.txt');
      uploads.push(uploadSlowly(store));
      await sleep(500);
    }
    await Promise.all(uploads);
  }
  const load = send();
  try {
    return await work();
  } finally {
    isOver = true;
    await load;
  }
}

async function uploadSlowly(store) {
  const headers = { authorization: `Bearer ${store.session}`, 'content-length': 1 };
  const upload = request({ host: HOST, port: 9010, method: 'PUT', path: '/load/slow.txt', headers });
  const responded = once(upload, 'response');
  upload.flushHeaders();
  await sleep(SLOW);
  upload.end('x');
  (await responded)[0].resume();
}
