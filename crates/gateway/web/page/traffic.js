// The requests of this gateway and the capacity of the cluster in the last hour.
import { html } from './view.js';
import { chart, nearest } from './chart.js';
import { areOnOneDisk } from './node.js';
import { admin } from './requests.js';
import { state } from './state.js';
import { size } from './text.js';

/** @typedef {import('./chart.js').Unit} Unit */
/** @typedef {import('./chart.js').TimeAxis} TimeAxis */

/**
 * @typedef {object} Sample An entry of `/v1/admin/traffic`.
 * @property {number} time_ms
 * @property {number} s3_requests_per_s
 * @property {number} native_requests_per_s
 * @property {number} client_errors_per_s
 * @property {number} server_errors_per_s
 * @property {number} received_bytes_per_s
 * @property {number} sent_bytes_per_s
 * @property {number | null} p50_seconds
 * @property {number | null} p99_seconds
 * @property {number | null} used_bytes
 * @property {number | null} total_bytes
 * @property {number} nodes
 */

const MINUTE = 60_000;

/** Time between two requests for the samples, in ms. The gateway adds one every 10 s. */
const OFTEN = 5000;

/** The times that the charts can show, with the time between two labels. */
const RANGES = [
  { name: 'Last hour', length: 60 * MINUTE, step: 15 * MINUTE },
  { name: 'Last 15 minutes', length: 15 * MINUTE, step: 5 * MINUTE },
  { name: 'Last 5 minutes', length: 5 * MINUTE, step: MINUTE },
];

const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

/**
 * Returns the first of 1, 2, 4, 6, 8, 10, 20, … that is at least `value`. Its half is round too.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find(factor => factor * power >= value) ?? 10);
}

/** @param {number} bytes */
const powerOfTwo = bytes => 2 ** Math.ceil(Math.log2(Math.max(bytes, 1024)));

/** @type {Record<'rate' | 'speed' | 'time' | 'size', Unit>} */
const units = {
  rate: { text: value => `${digits.format(value)}/s`, top: most => roundUp(Math.max(most, 1)) },
  speed: { text: value => `${size(value)}/s`, top: powerOfTwo },
  time: {
    text: value => (value < 1 ? `${digits.format(value * 1000)} ms` : `${digits.format(value)} s`),
    top: most => roundUp(Math.max(most, 0.001)),
  },
  size: { text: size, top: powerOfTwo },
};

/** @type {{ now_ms: number, samples: Sample[] }} */
let report = { now_ms: 0, samples: [] };
let askedAt = 0;
let range = RANGES[0];

/**
 * The time that the reader points at, in all charts.
 * @type {number | undefined}
 */
let chosenTime;

export async function load() {
  askedAt = performance.now();
  report = await admin('GET', 'traffic');
}

export async function refresh() {
  if (performance.now() - askedAt >= OFTEN) await load();
}

/** @param {Event} event */
function chooseRange(event) {
  range = RANGES[/** @type {HTMLSelectElement} */ (event.target).selectedIndex];
  state.draw();
}

/**
 * @param {Sample[]} samples
 * @returns {TimeAxis}
 */
function axisOf(samples) {
  const times = samples.map(sample => sample.time_ms);
  return {
    from: report.now_ms - range.length,
    to: report.now_ms,
    step: range.step,
    times,
    chosen: chosenTime === undefined ? undefined : nearest(times, chosenTime),
    choose(nth) {
      const moment = nth === undefined ? undefined : times[nth];
      if (moment === chosenTime) return;
      chosenTime = moment;
      state.draw();
    },
  };
}

/**
 * @param {Sample[]} samples
 * @param {TimeAxis} axis
 */
function gateway(samples, axis) {
  /** @type {(name: string, look: import('./chart.js').Series['look'], field: keyof Sample) => import('./chart.js').Series} */
  const line = (name, look, field) => ({ name, look, values: samples.map(sample => sample[field]) });
  const charts = [
    { title: 'Requests', unit: units.rate, series: [
      line('S3', 'first', 's3_requests_per_s'), line('Native API', 'second', 'native_requests_per_s')] },
    { title: 'Throughput', unit: units.speed, series: [
      line('Received', 'first', 'received_bytes_per_s'), line('Sent', 'second', 'sent_bytes_per_s')] },
    { title: 'Errors', unit: units.rate, series: [
      line('Refused (4xx)', 'second', 'client_errors_per_s'), line('Failed (5xx)', 'alarm', 'server_errors_per_s')] },
    { title: 'Latency, until the response begins', unit: units.time, series: [
      line('Median', 'first', 'p50_seconds'), line('99th percentile', 'second', 'p99_seconds')] },
  ];
  return html`<section aria-labelledby="gateway">
    <h2 id="gateway">This gateway</h2>
    <p class="soft small">Only the requests that the server at ${location.host} has answered. Other servers have their own charts.</p>
    <div class="charts">${charts.map(content => chart(content, axis))}</div>
  </section>`;
}

/**
 * @param {Sample[]} samples
 * @param {TimeAxis} axis
 */
function cluster(samples, axis) {
  const status = /** @type {{ nodes: object[] } | undefined} */ (state.status);
  // Each node reports the whole disk that it shares with the others.
  const isShared = areOnOneDisk(status?.nodes ?? []);
  /** @param {'used_bytes' | 'total_bytes'} field */
  const values = field => samples.map(sample => {
    const bytes = sample[field];
    return bytes !== null && isShared ? bytes / sample.nodes : bytes;
  });
  return html`<section aria-labelledby="cluster">
    <h2 id="cluster">The whole cluster</h2>
    <p class="soft small">${isShared ? 'The disk that all data nodes share' : 'The sum of the disks of all data nodes'}.
      Used space includes all copies, and the files of other programs.</p>
    <div class="charts">${chart({ title: 'Capacity', unit: units.size, series: [
      { name: 'Used', look: 'first', values: values('used_bytes') },
      { name: 'Total', look: 'second', values: values('total_bytes') },
    ] }, axis)}</div>
  </section>`;
}

export function view() {
  const samples = report.samples.filter(sample => sample.time_ms >= report.now_ms - range.length);
  const axis = axisOf(samples);
  return html`<header class="head">
      <h1>Traffic</h1>
      <label><span class="hidden">Time</span><select @change=${chooseRange}>${
        RANGES.map(one => html`<option ?selected=${one === range}>${one.name}</option>`)}</select></label>
    </header>
    ${samples.length > 0
      ? html`${gateway(samples, axis)}${cluster(samples, axis)}`
      : html`<p role="status">There are no measurements yet. The first one appears about 10 seconds after the start.</p>`}
    <p class="further soft small">Each point stands for 10 seconds. The gateway keeps one hour in its memory, so a restart
      empties all charts. For a longer history, use Prometheus.</p>`;
}
