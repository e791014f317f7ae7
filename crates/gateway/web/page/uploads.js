// Uploads of files. Each is drawn as the chunks that it will have.
import { html, nothing } from './view.js';
import { forget, PART, sendParts } from './parts.js';
import { path, s3 } from './requests.js';
import { squares } from './squares.js';
import { state } from './state.js';
import { size } from './text.js';

/** Files that are sent at the same time. */
const AT_ONCE = 3;

/** The length of a chunk, unless the gateway has another setting. */
const CHUNK = 4 * 2 ** 20;

/** The most squares of a file. */
const MOST_SQUARES = 24;

/** Files that wait, are being sent, or have failed. */
let files = [];

/** Sends files into a folder of a bucket, and calls `done` after each. */
export function upload(bucket, prefix, added, done) {
  const begin = file => ({ file, target: path(bucket, prefix + file.name), sent: 0, state: 'waits', done });
  files = [...files, ...added.map(begin)];
  next();
}

function next() {
  const active = files.filter(one => one.state === 'sends').length;
  const waiting = files.filter(one => one.state === 'waits');
  waiting.slice(0, Math.max(AT_ONCE - active, 0)).forEach(send);
  state.draw();
}

async function send(one) {
  Object.assign(one, { state: 'sends', problem: undefined });
  const { file, target } = one;
  const options = {
    headers: file.type ? { 'content-type': file.type } : {},
    progress: sent => {
      one.sent = sent;
      state.draw();
    },
    begun: request => { one.request = request; },
  };
  try {
    await (file.size > PART ? sendParts(target, file, options) : s3('PUT', target, { body: file, ...options }));
    files = files.filter(other => other !== one);
    one.done();
  } catch (error) {
    Object.assign(one, { state: 'failed', problem: error.message });
  }
  next();
}

function dismiss(one) {
  files = files.filter(other => other !== one);
  one.request?.abort();
  // If this fails, a lifecycle rule of the bucket can remove the parts.
  if (one.file.size > PART) forget(one.target, one.file).catch(() => {});
  state.draw();
}

function retry(one) {
  one.state = 'waits';
  next();
}

function progress({ file, sent, problem }) {
  if (problem) return html`<span class="risk small">${problem}</span>`;
  const chunks = Math.min(Math.max(Math.ceil(file.size / CHUNK), 1), MOST_SQUARES);
  const filled = Math.floor(sent / Math.max(file.size, 1) * chunks);
  const sign = nth => (nth < filled ? 'held' : nth === filled && sent ? 'writing' : 'none');
  return html`${squares(Array.from({ length: chunks }, (_, nth) => sign(nth)), 9)}
    <span class="soft small">${size(sent)} of ${size(file.size)}</span>`;
}

const row = one => html`<li><strong>${one.file.name}</strong>${progress(one)}
  ${one.problem ? html`<button class="quiet" @click=${() => retry(one)}>Try again</button>` : nothing}
  <button class="quiet" @click=${() => dismiss(one)}>${one.problem ? 'Dismiss' : 'Cancel'}</button></li>`;

/** Returns the uploads that are not complete. */
export function uploads() {
  const begun = files.filter(one => one.state !== 'waits');
  const waiting = files.length - begun.length;
  if (files.length === 0) return nothing;
  return html`<ul class="uploads" aria-label="Uploads">${begun.map(row)}</ul>
    ${waiting ? html`<p class="soft small">${waiting} more wait</p>` : nothing}`;
}
