// The page "Overview": the verdict, the figures of the store, and the findings of `kvfs doctor`.
import { html } from './view.js';
import * as activity from './activity.js';
import { clusterStatus, get } from './api.js';
import { addressOf } from './bucket/place.js';
import { createBucket } from './bucket-list.js';
import { caller, endpoint } from './caller.js';
import { ask, field } from './dialog.js';
import { add } from './identities.js';
import { command } from './names.js';
import { isAway } from './node.js';
import * as overview from './overview.js';
import * as repair from './repair.js';
import { state } from './state.js';
import { count, number, size } from './text.js';
import { copyable, prose, step, when } from './widgets.js';

/** Time between two requests for everything but the status, in ms. */
const RARELY = 15_000;

/** The most pages of the usage that are added up, the buckets that are named, and the findings. */
const MOST_PAGES = 100;
const LARGEST = 5;
const MOST_FINDINGS = 8;

/** Notes of one kind must leave room for the others. */
const MOST_ALIKE = 2;

const percent = new Intl.NumberFormat('en', { style: 'percent', maximumSignificantDigits: 3 });

/** @param {import('./console.js').Visit} visit */
export async function open({ draw }) {
  /**
   * @type {{ usage?: Admin.UsageReport, traffic?: Admin.TrafficReport, doctor?: Admin.Findings, events?: Admin.Events }}
   */
  const known = {};
  /** @type {Admin.HealthSummary | null | undefined} The summary of a server that reaches no leader. */
  let local;
  let askedAt = 0;
  /** The findings must not lag behind the warnings and notes of the status. */
  const troubles = () => `${clusterStatus()?.warnings?.map(it => it.code)} ${clusterStatus()?.notes?.length}`;
  let askedFor = '';

  // A part that fails is shown as unknown. It must not hide the verdict.
  function refresh() {
    askedAt = Date.now();
    askedFor = troubles();
    const parts = {
      usage: readUsage(),
      traffic: get('traffic/cluster'),
      doctor: get('doctor'),
      events: get('events', { limit: 20 }),
    };
    return Promise.all(
      Object.entries(parts).map(async ([name, request]) => {
        Object.assign(known, { [name]: await request.catch(() => undefined) });
      }),
    ).then(() => {
      askedAt = Date.now();
      draw();
    });
  }
  let hasServers = true;
  async function readLocal() {
    if (!hasServers) return;
    local = await get('servers/local').then(
      it => it.health,
      error => {
        hasServers = error.status !== 404;
        return undefined;
      },
    );
  }
  async function follow() {
    await readLocal();
    if (!local && (Date.now() - askedAt >= RARELY || troubles() !== askedFor)) refresh();
  }

  await readLocal();
  // A dead server delays some parts. They appear when they arrive.
  if (!local) await Promise.race([refresh(), new Promise(done => setTimeout(done, 1000))]);

  function view() {
    const report = clusterStatus();
    const status = report?.health && { ...report, health: report.health };
    if (local) return overview.summary({ health: local }, false);
    if (!status || state.problem)
      return html`<h1>The state of the store is not known${state.problem ? '' : ' yet'}.</h1>`;
    const { usage } = known;
    const isEmpty = usage && !usage.next && usage.buckets.every(it => it.is_counted && !it.objects && !it.bytes);
    return html`${repair.notice(status)}${(isEmpty && overview.welcome(status)) || overview.summary(status, !isEmpty)}
      ${isEmpty && caller().may_create_buckets ? firstSteps(status, usage) : figures(status, usage, known.traffic)}
      <div class="two">
        <div>${overview.moving(status)}${repair.view(status)}${findings(known.doctor)}${overview.evidence(status)}</div>
        <div>${largest(known.usage?.buckets ?? [])}${overview.nodeList(status)}${activity.recent(known.events?.events ?? [])}</div>
      </div>`;
  }
  return { view, follow };
}

/** Returns the usage of all buckets, largest first. */
async function readUsage() {
  const all = await get('usage');
  for (let pages = 1; all.next && pages < MOST_PAGES; pages += 1) {
    const page = await get('usage', { after: all.next });
    all.buckets.push(...page.buckets);
    all.next = page.next;
  }
  all.buckets.sort((a, b) => b.bytes - a.bytes);
  return all;
}

/** @type {<T>(items: T[], value: (item: T) => number | null | undefined) => number} */
const sum = (items, value) => items.reduce((total, item) => total + (value(item) ?? 0), 0);

/** @param {Admin.SpaceReport} space */
function aboutSpace(space) {
  const isPartial = space.protected_bytes < 0.99 * space.usable_bytes;
  const limit = isPartial ? `, but only ${size(space.protected_bytes)} with the full protection` : '';
  return `with ${space.redundancy}${limit}`;
}

/** @type {(status: Admin.ClusterStatus, usage?: Admin.UsageReport, traffic?: Admin.TrafficReport) => unknown} */
function figures({ nodes, space, compression }, usage, traffic) {
  const savedBytes = compression ? compression.original_bytes - compression.compressed_bytes : 0;
  const saving = savedBytes > 0 ? `; compression saves ${size(savedBytes)} before deduplication` : '';
  // The nodes of one pool share their space, and each of them reports all of it.
  const disks = [...new Map(nodes.filter(node => !isAway(node)).map(node => [node.pool ?? node.addr, node])).values()];
  const buckets = usage?.buckets ?? [];
  const isPartial = usage?.next || buckets.some(it => !it.is_counted);
  const samples = traffic?.samples ?? [];
  const requests = sum(samples, it => (it.s3_requests_per_s + it.native_requests_per_s) * it.seconds);
  /** @param {'server_errors_per_s' | 'client_errors_per_s'} name */
  const share = name => percent.format(sum(samples, it => it[name] * it.seconds) / (requests || 1)).replace('%', ' %');
  const missing = traffic?.unreachable?.length ? `; without ${traffic.unreachable.join(', ')} (no response)` : '';
  const tiles = [
    [
      'Stored',
      usage && `${isPartial ? 'over ' : ''}${size(sum(buckets, it => it.bytes))}`,
      `${count(
        sum(buckets, it => it.objects),
        'object',
      )} in ${count(buckets.length, 'bucket')}${saving}`,
    ],
    space
      ? ['Usable', size(space.usable_bytes), nodes.some(isAway) ? 'until all disks are back' : aboutSpace(space)]
      : [
          'Free, for all copies',
          size(sum(disks, it => it.free_bytes)),
          `of ${size(sum(disks, it => it.total_bytes))} on ${count(disks.length, 'disk')}`,
        ],
    [
      'Requests',
      samples.length && number(Math.round(requests)),
      `in the last hour, or since each server started${missing}`,
    ],
    [
      'Failed requests',
      samples.length && share('server_errors_per_s'),
      `${share('client_errors_per_s')} refused or not found${missing}`,
    ],
  ];
  return html`<dl class="tiles">${tiles.map(
    ([name, value, note]) => html`<div><dt>${name}</dt>
    <dd><strong>${value || '–'}</strong>${value ? note : 'not known yet'}</dd></div>`,
  )}</dl>
    <section aria-labelledby="address"><h2 id="address">S3 address</h2>${copyable(endpoint(), 'the S3 address')}</section>`;
}

/** @param {Admin.BucketUsage[]} buckets */
const largest = buckets =>
  when(
    buckets[0]?.bytes,
    () => html`<section aria-labelledby="largest">
  <header><h2 id="largest">Largest buckets</h2><a href="#/buckets">Show the buckets</a></header>
  <ul>${buckets
    .slice(0, LARGEST)
    .filter(it => it.bytes)
    .map(
      it => html`<li class="node">
    <a class="strong" href=${addressOf(it.bucket)}>${it.bucket}</a><span class="small">${size(it.bytes)}</span>
    <span class="fill" aria-hidden="true"><i .style=${`width:${(100 * it.bytes) / buckets[0].bytes}%`}></i></span></li>`,
    )}</ul>
</section>`,
  );

/** @param {Admin.Findings} [doctor] */
function findings(doctor) {
  // The verdict above says the same as the finding about the data.
  const others = doctor?.findings.filter(it => it.code !== 'data') ?? [];
  // One finding is enough for a server that is down.
  const down = others.filter(it => it.code === 'server-down').map(it => it.subject);
  const all = others.filter(
    it => !['coordinator-down', 'not-checked'].includes(it.code) || !down.includes(it.subject.split('.')[0]),
  );
  /** @param {Admin.Finding} note */
  const alike = note =>
    note.is_warning || note.code === 'status-note' ? [note] : all.filter(it => !it.is_warning && it.code === note.code);
  const shown = all.filter(it => alike(it).indexOf(it) < MOST_ALIKE).slice(0, MOST_FINDINGS);
  return html`<section aria-labelledby="findings">
    <header><h2 id="findings">Findings</h2><code class="soft">kvfs doctor</code></header>
    <ul class="findings">${shown.map(
      it => html`<li>
      <p>${when(it.is_warning, () => html`<span class="badge risk">warning</span>`)} ${prose(it.text)}</p>
      ${when(it.fix, () => html`<details><summary class="small">How to fix it</summary>${step(it.fix)}</details>`)}</li>`,
    )}</ul>
    ${when(all.length > shown.length, () => html`<p class="soft small">The command lists more.</p>`)}
    ${when(all.length === 0, () => html`<p class="soft">${doctor ? 'There are none.' : 'They are not known yet.'}</p>`)}
  </section>`;
}

const showImport = () =>
  ask({
    title: 'Import from another store',
    body: html`<p>The command copies the buckets of MinIO or another S3 store, with their settings. It can be repeated.
      <code>kvfs import --help</code> says how to give it the key of that store.</p>
    ${field('from', 'Address of the other store', { example: 'http://minio:9000', isOptional: true })}`,
    command: (/** @type {{ from?: string }} */ { from }) =>
      command('kvfs import --from', from || 'http://minio:9000', 's3://'),
  });

/** @type {(status: Admin.ClusterStatus, usage: Admin.UsageReport) => unknown} */
const firstSteps = ({ space }, { buckets }) => html`<ol class="tiles first" aria-label="First steps">
  <li><h2>1. Create a bucket</h2><p>A bucket holds files. ${space && `The store has room for ${size(space.usable_bytes)}.`}</p>
    <p class="buttons"><button class=${buckets.length ? '' : 'main'} @click=${createBucket}>Create a bucket</button></p></li>
  <li><h2>2. Add files</h2><p>Drop them into a bucket, or copy the buckets of MinIO or another store.</p>
    <p class="buttons">${when(buckets.length, () => html`<a class="button main" href="#/buckets">Open a bucket</a>`)}
      <button @click=${showImport}>Import</button></p></li>
  <li><h2>3. Connect an application</h2><p>It needs a key, and this S3 address:</p>${copyable(endpoint(), 'the S3 address')}
    ${when(caller().lists.includes('User'), () => html`<p class="buttons"><button @click=${() => add('User')}>Create a key</button></p>`)}</li>
</ol>`;
