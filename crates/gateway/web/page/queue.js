// The queue for bulk work: uploads, deletes, moves and restores. A job continues while the reader opens other pages.
import { html, render } from './view.js';
import { failure } from './api.js';
import { visible } from './names.js';
import { subject } from './requests.js';
import { count, number, span } from './text.js';
import { named, prose, quiet, when } from './widgets.js';

/** Jobs that run at the same time, so that a long upload does not delay a restore. */
const RUNNING = 2;

/** Requests of one job at the same time. Browsers open six connections, and the page needs one. */
const REQUESTS = 2;

/** The most jobs in the list, and the most failures that a job names. */
const MOST_JOBS = 20;
const MOST_FAILURES = 100;

/** The most successes that are kept for their undo, and how many of them are shown without unfolding the list. */
const MOST_UNDOS = 10;
const SHOWN_UNDOS = 2;

/** The name under which the tab stores the offers that survive a reload. */
const STORED = 'tasks';

/** The time for which a success without an undo is shown, in ms. */
const SHOWN_MS = 6000;

/** The rate is the average of about this time, in ms. */
const RATE_MS = 10_000;

export const element = document.createElement('div');

/** Sends `ended` after each job. */
export const events = new EventTarget();

/** @type {Job[]} */
let jobs = [];
let isDrawDue = false;

/** @typedef {(() => unknown) & { saved?: object }} Offer With `saved`, the offer survives a reload. See `recall`. */

export class Job {
  /** @type {'waits' | 'runs' | 'ended'} */
  state = 'waits';
  stop = new AbortController();
  signal = this.stop.signal;
  done = 0;
  /** 0 while it is unknown. */
  total = 0;
  /** @type {(amount: number) => string} */
  format = number;
  failed = 0;
  /** @type {{ key: string, message: string }[]} */
  failures = [];
  /** Says what has been done so far. It is shown at the end, also after an error. */
  result = '';
  problem = '';
  /** @type {Record<string, Offer>} Buttons such as "Undo", which appear at the end. */
  offers = {};
  /** @type {Offer | undefined} The offer that has started this job. It returns unless the job succeeds. */
  cause;
  /** `BUCKET/FOLDER/`, for an upload. */
  destination = '';
  /** @type {{ at: number, done: number }[]} The recent progress, once a second. */
  samples = [];

  /**
   * @param {string} title
   * @param {(job: Job) => Promise<unknown>} work
   */
  constructor(title, work) {
    this.title = title;
    this.work = work;
  }

  /** @param {number} amount */
  advance(amount) {
    this.done += amount;
    const at = performance.now();
    if (at - (this.samples.at(-1)?.at ?? -Infinity) >= 1000) this.samples.push({ at, done: this.done });
    while (this.samples.length > 2 && at - this.samples[0].at > RATE_MS) this.samples.shift();
    if (!isDrawDue) requestAnimationFrame(draw);
    isDrawDue = true;
  }

  /** @type {(key: string, message: string) => void} */
  fail(key, message) {
    this.failed += 1;
    if (this.failures.length < MOST_FAILURES) this.failures.push({ key, message });
  }

  /**
   * Runs `work` for each item. A failure is noted, and the others continue. Throws if the job is cancelled.
   * @template {{ key: string }} Item
   * @param {Item[]} items
   * @param {(item: Item) => Promise<unknown>} work
   */
  async each(items, work) {
    const rest = items.values();
    await Promise.all(
      Array.from({ length: REQUESTS }, async () => {
        for (const item of rest) {
          if (this.signal.aborted) return;
          await work(item).catch(error => error.isCancelled || this.fail(item.key, error.message));
        }
      }),
    );
    this.signal.throwIfAborted();
  }
}

/**
 * Adds a job. Throws if the queue is full.
 * @param {string} title
 * @param {(job: Job) => Promise<unknown>} work
 */
export function enqueue(title, work, destination = '') {
  const undoable = jobs.filter(job => isSuccess(job) && job.offers.Undo).slice(-MOST_UNDOS);
  jobs = jobs.filter(job => !isSuccess(job) || undoable.includes(job));
  if (jobs.length >= MOST_JOBS) throw new Error(`There are ${MOST_JOBS} tasks already. Wait for one, or dismiss one.`);
  jobs.push(Object.assign(new Job(title, work), { destination }));
  startNext();
}

/** @param {(saved: any) => Offer} offerOf Brings back the offers that the same user had before a reload. */
export function recall(offerOf) {
  const stored = JSON.parse(sessionStorage.getItem(STORED) ?? 'null');
  for (const { offers, ...ended } of stored?.subject && stored.subject === subject() ? stored.jobs : []) {
    const job = Object.assign(new Job('', async () => {}), ended, { state: 'ended' });
    for (const [text, saved] of offers) job.offers[text] = offerOf(saved);
    jobs.push(job);
  }
  draw();
}

/** @param {string} folder */
export const isUploadingTo = folder => jobs.some(job => job.state !== 'ended' && job.destination.startsWith(folder));

/** Cancels and forgets all jobs, because their session has ended. */
export function clear() {
  for (const job of jobs.splice(0)) job.stop.abort();
  store();
  draw();
}

/** @param {Job} job */
export function dismiss(job) {
  jobs = jobs.filter(other => other !== job);
  store();
  draw();
}

/** @param {Job} job */
const isSuccess = job => job.state === 'ended' && !job.failed && !job.problem;

/** @type {(job: Job, offer: Offer) => void} Runs an offer, and passes it on to the job that it starts. */
function accept(job, offer) {
  const earlier = new Set(jobs);
  jobs = jobs.filter(other => other !== job);
  offer();
  for (const started of jobs) if (!earlier.has(started)) started.cause = offer;
  dismiss(job);
}

/** @param {Job} job */
const offersOf = job => (job.cause && !isSuccess(job) ? { 'Try again': job.cause, ...job.offers } : job.offers);

/** Stores the offers that can survive a reload. If they do not all fit, the newest ones are stored. */
function store() {
  const all = jobs.map(job => ({
    title: job.title,
    result: job.result,
    problem: job.state === 'ended' ? job.problem : 'The page was reloaded before this task had ended.',
    failed: job.failed,
    failures: job.failures,
    offers: Object.entries(offersOf(job)).flatMap(([text, { saved }]) => (saved ? [[text, saved]] : [])),
  }));
  sessionStorage.removeItem(STORED);
  for (const rest = all.filter(it => it.offers.length); rest.length; rest.shift()) {
    try {
      return sessionStorage.setItem(STORED, JSON.stringify({ subject: subject(), jobs: rest }));
    } catch {
      // The offer stays on the page.
    }
  }
}

function startNext() {
  const next = jobs.find(job => job.state === 'waits');
  if (next && jobs.filter(job => job.state === 'runs').length < RUNNING) run(next);
  draw();
}

/** @param {Job} job */
async function run(job) {
  job.state = 'runs';
  try {
    await job.work(job);
  } catch (error) {
    job.problem = job.signal.aborted ? 'The rest was cancelled.' : failure(error).message;
  }
  job.state = 'ended';
  if (isSuccess(job) && !job.offers.Undo) setTimeout(() => dismiss(job), SHOWN_MS);
  store();
  events.dispatchEvent(new Event('ended'));
  startNext();
}

/** @param {Job} job */
function progress(job) {
  const { done, total, format, title } = job;
  const waits = job.state === 'waits';
  return html`<p class="several">${quiet('Cancel', () => (waits ? dismiss(job) : job.stop.abort()))}</p>
    ${
      total
        ? html`<progress aria-label=${title} max=${total} value=${done}></progress>`
        : html`<progress aria-label=${title}></progress>`
    }
    <p class="soft small">${waits ? 'Waiting for other tasks' : format(done)}${total ? ` of ${format(total)}` : ''}${pace(job)}</p>`;
}

/** @param {Job} job Returns the rate and the time left, once they are known. */
function pace({ samples, done, total, format }) {
  const [first] = samples;
  const last = samples.at(-1);
  if (!last || last.done <= first.done || done >= total) return '';
  const rate = (1000 * (last.done - first.done)) / (last.at - first.at);
  return `, ${format(Math.ceil(rate))}/s, ${span(Math.ceil((total - done) / rate))} left`;
}

/** @param {Job} job */
const ending = job => html`<p class="several">${Object.entries(offersOf(job)).map(([text, offer]) =>
  quiet(text, () => accept(job, offer)),
)}${quiet('Dismiss', () => dismiss(job))}</p>
  ${when(job.problem, () => html`<p class="risk small" role="alert">${prose(job.problem)}</p>`)}`;

/** @param {Job} job */
const failures = job => html`<details open><summary class="risk small">${count(job.failed, 'failure')}${
  job.failed > MOST_FAILURES ? `, the first ${MOST_FAILURES}` : ''
}</summary>
  <ul class="small">${job.failures.map(it => html`<li><strong>${named(it.key)}</strong> ${prose(it.message)}</li>`)}</ul>
</details>`;

/** @param {Job} job */
const jobView = job => html`<div class=${`job ${job.state}`}>
  <p role="status">${visible((job.state === 'ended' && job.result) || job.title)}</p>
  ${job.state === 'ended' ? ending(job) : progress(job)}${when(job.failed, () => failures(job))}
</div>`;

function draw() {
  isDrawDue = false;
  const newestFirst = jobs.toReversed();
  const folded = newestFirst.filter(job => isSuccess(job) && job.offers.Undo).slice(SHOWN_UNDOS);
  const shown = newestFirst.filter(job => !folded.includes(job));
  const earlier = () =>
    html`<details class="earlier"><summary class="small">${count(folded.length, 'earlier task')}</summary>
      ${folded.map(jobView)}</details>`;
  render(
    when(
      jobs.length,
      () =>
        html`<section class="jobs" aria-label="Tasks">${shown.map(jobView)}${when(folded.length, earlier)}</section>`,
    ),
    element,
  );
}

addEventListener('pagehide', store);
addEventListener('beforeunload', event => {
  if (jobs.some(job => job.state !== 'ended')) event.preventDefault();
});
