// The figures of the overview, of the charts and of a move, and the live list of requests.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, statSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, HOST, ROOT, writeFiles } from './store.mjs';

/** The time for which a slow upload withholds its body, and the lower bound of its latency bucket, in ms. */
const SLOW = 3000;
const SLOW_BUCKET = 2500;

const MIB = 1 << 20;
const METRICS_TOKEN = 'the-metrics-token-of-a-test';

export async function figures({ tab, store, step }) {
  // Each server has one file system of 1.42 GiB. Two disks of the first server share it.
  const mounts = [`${store.home}/alpha/mnt`, `${store.home}/beta/mnt`];
  for (const path of mounts) {
    mkdirSync(path, { recursive: true });
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=1450m', 'tmpfs', path]);
  }
  await store.start(0, {
    disks: ['mnt/d1', 'mnt/d2'],
    KVFS_METRICS_TOKEN: METRICS_TOKEN,
  });
  await store.start(1, {
    disks: ['mnt/d1'],
    KVFS_METRICS_TOKEN: METRICS_TOKEN,
  });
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
    await tab.send('Input.dispatchMouseEvent', {
      type: 'mouseMoved',
      x: 5,
      y: 5,
    });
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

  await move({ tab, store, step });

  await step('the number of requests names the server that it lacks', async () => {
    await store.kill(1);
    await tab.open('/');
    await tab.shows('.tiles', /Requests [\d,]+ [^;]*; without beta \(no response\)/);
  });

  await step('fsck counts the versions that a move has not fetched', async () => {
    await store.stop();
    const fsck = flags =>
      store.shell(`kvfs fsck ${flags} --meta metadata --node {alpha,beta}/mnt/d*/kvfs || [ $? = 10 ]`);
    assert.match(await fsck(''), /^not checked: 2 versions are only at the source of a move\nmoving /m);
    const report = JSON.parse(await fsck('--output json'));
    assert.deepEqual([report.verdict, report.remote_objects], ['moving', 2]);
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
  const headers = {
    authorization: `Bearer ${store.session}`,
    'content-length': 1,
  };
  const upload = request({
    host: HOST,
    port: 9010,
    method: 'PUT',
    path: '/load/slow.txt',
    headers,
  });
  const responded = once(upload, 'response');
  upload.flushHeaders();
  await sleep(SLOW);
  upload.end('x');
  (await responded)[0].resume();
}

/**
 * Starts another store behind a proxy, which sends the objects `held-*` at one byte per second so that
 * a fetch of them neither ends nor times out.
 * @param {string} cwd
 */
async function slowSource(cwd) {
  mkdirSync(cwd);
  const options = { cwd, env: { HOME: cwd } };
  const words = ['up', '--addr', '127.0.0.1:0', '--ready-file', 'ready'];
  const server = spawn(process.env.KVFS, words, {
    ...options,
    stdio: 'ignore',
  });
  await eventually(() => assert(statSync(`${cwd}/ready`).size));
  const kvfs = (...line) => String(execFileSync(process.env.KVFS, line, options));
  const keys = JSON.parse(kvfs('keys', 'env', '--output', 'json'));

  const proxy = createServer((incoming, outgoing) => {
    const { method, url, headers } = incoming;
    const forwarded = request(keys.AWS_ENDPOINT_URL + url, { method, headers }, async response => {
      outgoing.writeHead(response.statusCode, response.headers);
      let rest = Buffer.concat(await response.toArray());
      const isHeld = url.includes('/held-') && rest.length >= MIB;
      for (; isHeld && !outgoing.destroyed; rest = rest.subarray(1)) {
        outgoing.write(rest.subarray(0, 1));
        await sleep(1000);
      }
      outgoing.end(rest);
    });
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');

  return {
    url: `http://127.0.0.1:${proxy.address().port}`,
    variables: `AWS_ACCESS_KEY_ID='${keys.AWS_ACCESS_KEY_ID}' AWS_SECRET_ACCESS_KEY='${keys.AWS_SECRET_ACCESS_KEY}'`,
    login: `SECRET='${keys.AWS_SECRET_ACCESS_KEY}' kvfs login --store old ${keys.AWS_ENDPOINT_URL} \
      --id ${keys.AWS_ACCESS_KEY_ID} --secret-env SECRET`,
    kvfs,
    put(key, mebibytes) {
      writeFiles({ [`${cwd}/${key}`]: Buffer.alloc(mebibytes * MIB, key) });
      kvfs('cp', key, `s3://photos/${key}`);
    },
    disconnect: () => proxy.closeAllConnections(),
    stop() {
      proxy.close().closeAllConnections();
      server.kill('SIGKILL');
      return once(server, 'exit');
    },
  };
}

/** A move that has fetched one of three objects. It leaves a backup of that state in the file `metadata`. */
async function move({ tab, store, step }) {
  const source = await slowSource(`${store.home}/source`);
  const section = '[aria-labelledby=moving]';
  const importNames = () => store.shell(`${source.variables} kvfs import --from ${source.url} --lazy s3://photos`);
  const measures = expected =>
    eventually(async () => {
      const { text } = await store.send('GET', '/metrics', {
        session: METRICS_TOKEN,
      });
      const value = name => Number(new RegExp(`^kvfs_${name}(?:{.*})? (\\d+)$`, 'm').exec(text)?.[1]);
      assert.deepEqual(Object.fromEntries(Object.keys(expected).map(name => [name, value(name)])), expected);
      return value('move_bytes_per_second');
    });
  const idle = {
    data_moving: 0,
    move_remote_objects: 0,
    move_remote_bytes: 0,
    move_lost_objects: 0,
    move_freed_bytes: 0,
  };

  await step('the metrics count what a move has yet to fetch', async () => {
    assert.equal(await measures(idle), 0);
    source.kvfs('mb', 's3://photos');
    source.put('fetched', 1);
    await importNames();
    await eventually(async () => assert.equal((await store.admin('GET', 'status')).moves[0].fetched.bytes, MIB));
    source.put('held-1', 1);
    source.put('held-2', 2);
    await importNames();
    const speed = await measures({
      ...idle,
      data_moving: 1,
      move_remote_objects: 2,
      move_remote_bytes: 3 * MIB,
    });
    assert(speed > 0 && speed <= MIB, `the speed is ${speed}`);
  });

  await step('the overview shows the progress of a move, and the remaining time', async () => {
    await tab.open('/');
    await tab.shows('h1', /^Data is still moving in\.$/);
    await tab.shows(`${section} li`, /^photos 1\.00 of 4\.00 MiB fetched$/);
    assert.equal(await tab.run(it => document.querySelector(`${it} .fill i`).style.width, section), '25%');
    await tab.run(it => document.querySelector(it).scrollIntoView(), section);
    await tab.inspect('moving');

    // The speed depends on the machine, so the time must follow from the speed in the page's status.
    await eventually(async () => {
      const { shown, left, speed } = await tab.run(
        async (it, rest) => {
          const [{ state }, { size, span }] = await Promise.all([import('/ui/state.js'), import('/ui/text.js')]);
          const rate = state.status.moves[0].bytes_per_second;
          const shown = document.querySelector(`${it} p`).textContent;
          return {
            shown,
            left: span(Math.ceil(rest / rate)),
            speed: size(rate),
          };
        },
        section,
        3 * MIB,
      );
      const rest = `the rest is still read from ${source.url}`;
      assert.equal(shown, `photos: 1.00 MiB of 4.00 MiB are here, and about ${left} remain at ${speed}/s; ${rest}.`);
    });
  });

  await step('a comparison counts the objects that are not fetched', async () => {
    await store.shell(source.login);
    await store.shell(`SECRET=${ROOT.secret} kvfs login --store new ${store.url} --id ${ROOT.id} --secret-env SECRET`);
    const { notes } = JSON.parse(await store.shell('kvfs compare old new --output json || [ $? = 10 ]'));
    assert.deepEqual(
      notes.filter(it => it.includes('move')),
      ['at new, 2 objects are only at the source of a move'],
    );
  });

  await store.shell('kvfs meta backup --out metadata');

  await step('the metrics count what was freed', async () => {
    await store.shell(`${source.variables} kvfs import --from ${source.url} --free-source --yes s3://photos`);
    await measures({ move_freed_bytes: MIB });
  });

  await step('the metrics count an object that the source has lost', async () => {
    source.kvfs('rm', 's3://photos/held-1');
    source.disconnect();
    await measures({
      data_moving: 0,
      move_remote_objects: 2,
      move_lost_objects: 1,
    });
  });

  await source.stop();
}
