// The page "Requests": charts of the whole cluster for the last hour. Its second tab is in trace.js.
import { html, nothing } from './view.js';
import { get } from './api.js';
import { may } from './caller.js';
import { chart, nearest } from './chart.js';
import { size } from './text.js';
import * as trace from './trace.js';
import { when } from './widgets.js';

/** @typedef {import('./chart.js').Unit} Unit */
/** @typedef {import('./chart.js').TimeAxis} TimeAxis */
/** @typedef {Admin.TrafficSample} Sample */
/** @typedef {import('./console.js').Visit} Visit */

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

/** @param {Visit} visit */
export async function open(visit) {
  const isTrace = visit.tab === 'trace' && may('operate');
  const { view, follow } = await (isTrace ? trace.open : openCharts)(visit);
  const tabs = () => html`<nav class="tabs" aria-label="Requests">
    <a href="#/requests" aria-current=${isTrace ? nothing : 'true'}>Charts</a>
    <a href="#/requests?trace" aria-current=${isTrace ? 'true' : nothing}>Trace</a></nav>`;
  return {
    follow,
    view: () => html`<header class="path"><h1>Requests</h1></header>${when(may('operate'), tabs)}${view()}`,
  };
}

/** @param {Visit} visit */
async function openCharts({ draw }) {
  let report = await get('traffic/cluster');
  let askedAt = performance.now();
  let range =
    RANGES.findLast(it => it.length >= report.now_ms - (report.samples[0]?.time_ms ?? report.now_ms)) ?? RANGES[0];
  /** @type {number | undefined} The time that the reader points at, in all charts. */
  let chosenTime;

  async function follow() {
    if (performance.now() - askedAt < OFTEN) return;
    report = await get('traffic/cluster');
    askedAt = performance.now();
  }

  /** @param {Event} event */
  function chooseRange(event) {
    range = RANGES[/** @type {HTMLSelectElement} */ (event.target).selectedIndex];
    draw();
  }

  /** @type {(times: number[]) => TimeAxis} */
  const axisOf = times => ({
    from: report.now_ms - range.length,
    to: report.now_ms,
    step: range.step,
    times,
    chosen: chosenTime === undefined ? undefined : nearest(times, chosenTime),
    choose(nth) {
      const moment = nth === undefined ? undefined : times[nth];
      if (moment === chosenTime) return;
      chosenTime = moment;
      draw();
    },
  });

  function view() {
    const samples = report.samples.filter(sample => sample.time_ms >= report.now_ms - range.length);
    const axis = axisOf(samples.map(sample => sample.time_ms));
    if (samples.length === 0)
      return html`<p class="blank" role="status">There are no measurements yet. The first ones appear within a minute.</p>`;
    return html`${trace.missingServers(report.unreachable)}<section aria-labelledby="all">
        <header><h2 id="all">All servers</h2><select aria-label="Time" @change=${chooseRange}>${RANGES.map(
          one => html`<option ?selected=${one === range}>${one.name}</option>`,
        )}</select></header>
        ${requests(samples, axis)}</section>${capacity(samples, axis)}
      <p class="cause soft small">Each point stands for 10 seconds. Each server keeps one hour in its memory. For a longer
        history, use Prometheus.</p>`;
  }
  return { view, follow };
}

/**
 * @param {Sample[]} samples
 * @param {TimeAxis} axis
 */
function requests(samples, axis) {
  /** @type {(name: string, look: import('./chart.js').Series['look'], field: keyof Sample) => import('./chart.js').Series} */
  const line = (name, look, field) => ({ name, look, values: samples.map(sample => sample[field] ?? null) });
  const charts = [
    {
      title: 'Requests',
      unit: units.rate,
      series: [line('S3', 'first', 's3_requests_per_s'), line('Native API', 'second', 'native_requests_per_s')],
    },
    {
      title: 'Throughput',
      unit: units.speed,
      series: [line('Received', 'first', 'received_bytes_per_s'), line('Sent', 'second', 'sent_bytes_per_s')],
    },
    {
      title: 'Errors',
      unit: units.rate,
      series: [
        line('Refused (4xx)', 'second', 'client_errors_per_s'),
        line('Failed (5xx)', 'alarm', 'server_errors_per_s'),
      ],
    },
    {
      title: 'Latency, until the response begins',
      unit: units.time,
      series: [line('Median', 'first', 'p50_seconds'), line('99th percentile', 'second', 'p99_seconds')],
    },
  ];
  return html`<div class="charts">${charts.map(content => chart(content, axis))}</div>`;
}

/**
 * @param {Sample[]} samples
 * @param {TimeAxis} axis
 */
function capacity(samples, axis) {
  /** @param {'used_bytes' | 'total_bytes'} field */
  const values = field => samples.map(sample => sample[field] ?? null);
  return html`<section aria-labelledby="cluster">
    <h2 id="cluster">All disks</h2>
    <p class="soft small">The total of all disks that respond. Used space includes all copies, the files of other programs,
      and the space that file systems reserve.</p>
    <div class="charts">${chart(
      {
        title: 'Capacity',
        unit: units.size,
        series: [
          { name: 'Used', look: 'first', values: values('used_bytes') },
          { name: 'Total', look: 'second', values: values('total_bytes') },
        ],
      },
      axis,
    )}</div>
  </section>`;
}
