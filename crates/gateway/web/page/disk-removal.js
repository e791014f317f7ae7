// Removes a disk or a server. The store makes the plan and executes each step, and this page only sends them.
import { html } from './view.js';
import { failure, get } from './api.js';
import { ask } from './dialog.js';
import { preview, warnings } from './disk-preview.js';
import { admin, session } from './requests.js';
import { state } from './state.js';
import { sentence } from './text.js';
import { prose, quiet, when } from './widgets.js';

/**
 * @typedef {object} Removal
 * @property {Admin.RemovalPlan} plan
 * @property {string} command The same removal on the command line.
 * @property {unknown} session The session that has confirmed it.
 * @property {Admin.RemovalProgress} [progress]
 * @property {string[]} risks
 * @property {string} [outage] Why the current step is being repeated.
 * @property {string} [problem] Why the removal has stopped.
 */

/** Time between two attempts of a step while the store is unavailable, in ms. */
const RETRY_EVERY = 1000;

/** @type {Map<string, Removal>} The removals that this tab has begun, by the name of their disk or server. */
const removals = new Map();

/** @param {Removal} removal */
const isRunning = ({ progress, problem }) => Boolean(progress?.next) && !problem;

/** @param {string} name Returns whether this tab is removing the disk or the server. */
export function isRemoving(name) {
  const removal = removals.get(name);
  return removal !== undefined && isRunning(removal);
}

/** @type {(target: Admin.RemovalTarget, name: string, command: string) => Promise<void>} */
export const remove = (target, name, command) =>
  preview(`Remove ${name}?`, async signal => {
    const plan = await get('removal', { ...target }, signal);
    return {
      body: html`${warnings(plan.warnings)}
        <p>The store moves all data of this ${target.server ? 'server' : 'disk'} to the other disks, and then forgets it.
          Clients can read and write all the time. If files of deleted objects are in the way, the store deletes all
          such files at once.</p>
        <p class="soft">Keep this tab open. If you close it, choose Remove again to continue.</p>`,
      action: `Remove ${name}`,
      isDanger: true,
      command,
      run: () => confirm({ plan, command, session: session(), risks: [] }, plan.first),
    };
  });

/** Returns the progress and the results of the removals. */
export const notices = () => [...removals.values()].filter(it => it.session === session()).map(notice);

/** @type {(step: Admin.RemovalStep) => Promise<Admin.RemovalProgress>} */
const send = step => admin('POST', 'removal', step);

/** @param {number} ms */
const sleep = ms => new Promise(done => setTimeout(done, ms));

/**
 * Sends a step that the reader has just confirmed, so that its dialog shows a refusal.
 * @param {Removal} removal
 * @param {Admin.RemovalStep} step
 */
async function confirm(removal, step) {
  const progress = await send(step);
  const { offer, next } = progress;
  if (offer && next) {
    ask({
      title: `Convert the objects to remove ${removal.plan.name}?`,
      body: html`<p>${prose(sentence(offer.refusal))}</p>${warnings([offer.description])}`,
      action: 'Convert and remove',
      isDanger: true,
      command: `${removal.command} --yes`,
      run: () => confirm(removal, next),
    });
    return;
  }
  removals.set(removal.plan.name, removal);
  drive(removal, progress);
}

/**
 * Sends the remaining steps. This continues while the reader looks at other pages.
 * @param {Removal} removal
 * @param {Admin.RemovalProgress} first
 */
async function drive(removal, first) {
  let progress = first;
  try {
    while (progress.next) {
      removal.progress = progress;
      if (progress.warning) removal.risks.push(progress.warning);
      await sleep(progress.pause_ms);
      progress = await sendWithRetries(removal, progress.next, progress.retry_seconds);
    }
  } catch (error) {
    // The last steps only wait, so their failure does not undo the removal.
    if (!progress.is_removed) removal.problem = failure(error).message;
  }
  removal.progress = { ...progress, next: undefined };
}

/**
 * @param {Removal} removal
 * @param {Admin.RemovalStep} step
 * @param {number} seconds For how long to repeat the step while the store is unavailable.
 */
async function sendWithRetries(removal, step, seconds) {
  const deadline = Date.now() + seconds * 1000;
  for (;;) {
    if (removal.session !== session()) throw new Error('The session has ended.');
    try {
      const progress = await send(step);
      removal.outage = undefined;
      return progress;
    } catch (error) {
      const { status = 0, message } = failure(error);
      if ((status > 0 && status < 500) || Date.now() >= deadline) throw error;
      removal.outage = message;
    }
    await sleep(RETRY_EVERY);
  }
}

/** @param {Removal} removal Returns a headline and its explanation. */
function describe(removal) {
  const { plan, progress, outage, problem } = removal;
  if (problem) return [`The removal of ${plan.name} has stopped.`, problem];
  if (isRunning(removal)) {
    return [`${plan.name} is being removed.`, outage ?? (progress?.text ? sentence(progress.text) : '')];
  }
  const advice = [
    plan.first.target.server ? 'You can switch it off.' : '',
    plan.cost ? sentence(`now ${plan.cost}`) : '',
    progress?.rewritten
      ? 'Earlier backup files cannot restore the converted objects. If you keep such files, run `kvfs meta backup`.'
      : '',
  ];
  return [`${plan.name} was removed.`, advice.join(' ')];
}

/** @param {Removal} removal */
function notice(removal) {
  const [headline, text] = describe(removal);
  const hide = () => {
    removals.delete(removal.plan.name);
    state.draw();
  };
  return html`<div class=${removal.problem ? 'risk notice' : 'done notice'} role="status">
    <p><strong>${headline}</strong> ${prose([text, ...removal.risks.map(sentence)].join(' '))}</p>
    ${when(!isRunning(removal), () => quiet('Hide', hide))}</div>`;
}
