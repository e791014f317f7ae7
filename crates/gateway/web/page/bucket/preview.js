// Shows what a restore to the chosen moment would change, and starts it.
import { html } from '../view.js';
import { failure } from '../api.js';
import { may } from '../caller.js';
import { ask } from '../dialog.js';
import { command, flag, visible } from '../names.js';
import { enqueue } from '../queue.js';
import { attempt } from '../state.js';
import { virtualTable } from '../table.js';
import { count, number, sentence, size } from '../text.js';
import { alert, copyable, inputOf, named, prose, quiet, when } from '../widgets.js';
import { askToFork } from './fork.js';
import { isSame } from './moments.js';
import { canHere } from './place.js';
import { allowed, prepare, reasonsOf } from './plan.js';
import { carryOut, enqueueRestore } from './restore.js';
import { describeMoment } from './timeline.js';

/** @typedef {import('./moments.js').Moment} Moment */
/** @typedef {import('./plan.js').Plan} Plan */
/** @typedef {import('./plan.js').Planned} Planned */

/** The plan is computed when the handle has rested for so many ms. */
const REST = 150;

export const EFFECTS = {
  undelete: 'comes back',
  revert: 'is reverted',
  delete: 'is deleted',
  keep: 'stays',
  forgotten: 'is gone',
};

/** @type {Record<string, [string, string]>} */
const TOTALS = {
  undelete: ['deleted file comes back', 'deleted files come back'],
  revert: ['changed file is reverted', 'changed files are reverted'],
  delete: ['new file is deleted', 'new files are deleted'],
  keep: ['new file stays', 'new files stay'],
};

/** @type {(keys: { action: string }[], actions: string[]) => unknown} Returns the number of keys for each action. */
export const totalsView = (keys, actions) =>
  html`<ul class="totals">${actions.map(action => {
    const amount = keys.filter(it => it.action === action).length;
    return html`<li class=${amount ? action : 'soft'}><strong>${number(amount)}</strong> ${TOTALS[action][amount === 1 ? 0 : 1]}</li>`;
  })}</ul>`;

export class Preview {
  /** @type {Moment | undefined} */
  moment;
  /** @type {Plan | undefined} While `working` is set, it is that of the moment before. */
  plan;
  /** @type {Planned[]} Obstacles come first. */
  rows = [];
  /** @type {string | undefined} */
  problem;
  working = '';
  deletesNew = false;
  isOutdated = false;
  #stop = new AbortController();

  /**
   * @param {import('../console.js').Visit} visit
   * @param {import('./place.js').Place} place
   */
  constructor(visit, place) {
    this.visit = visit;
    this.place = place;
    this.mayRestore = canHere(place, 'write');
    this.table = virtualTable({
      label: 'Files that differ',
      look: 'planned',
      head: () => html`<th>File</th><th class="effect">Effect</th><th class="number short wide">Now</th>
        <th class="number short wide">Then</th><th class="short wide"><span class="hidden">Actions</span></th>`,
      key: (/** @type {Planned} */ it) => it.step || it.key,
      cells: it => this.cells(it),
    });
  }

  /** @type {(moment: Moment | undefined, problem?: string) => void} */
  pick(moment, problem) {
    if (moment && isSame(this.moment, moment) && !this.problem) return;
    this.moment = moment;
    this.refresh(problem);
  }

  /** @param {string} [problem] Why the moment cannot be restored. Otherwise, computes and returns its plan. */
  async refresh(problem) {
    const { moment, deletesNew, visit } = this;
    this.#stop.abort();
    this.#stop = new AbortController();
    const signal = AbortSignal.any([visit.signal, this.#stop.signal]);
    /** @param {string} text */
    const report = text => {
      this.working = text;
      visit.draw();
    };
    Object.assign(this, { problem, isOutdated: false });

    let plan;
    if (moment && !problem) {
      report('Comparing…');
      await new Promise(done => setTimeout(done, REST));
      /** @type {import('./plan.js').Goal} */
      const goal = { from: 'history', start: moment.start, deletes_new: deletesNew };
      plan = await prepare(this.place, { goal }, { signal, report }).catch(error => {
        if (!signal.aborted) this.problem = failure(error).message;
        return undefined;
      });
      if (signal.aborted) return undefined;
    }
    this.plan = plan;
    this.rows = [...(plan?.keys ?? []), ...(plan?.kept ?? [])];
    this.rows.sort((a, b) => Number(!a.error) - Number(!b.error) || (a.key < b.key ? -1 : 1));
    report('');
    return plan;
  }

  get name() {
    return this.place.prefix ? `${this.place.bucket}/${this.place.prefix}` : this.place.bucket;
  }

  /** @param {Moment} moment */
  command({ start }) {
    return command(
      'kvfs restore',
      this.name,
      flag('--to', start.since),
      flag('--cursor', start.after),
      flag('--snapshot', start.snapshot),
      this.deletesNew && '--delete-new',
    );
  }

  /** @param {Moment} moment Checks the plan again, because clients may have written since the preview. */
  async confirm(moment) {
    const plan = await this.refresh();
    if (!plan || plan.refusal || allowed(plan).length === 0) return;
    ask({
      title: `Restore ${visible(this.name)} to ${describeMoment(moment)}?`,
      body: html`${this.totals(plan)}${notes(plan)}
        <p>You can undo this. Clients can keep writing: a file that changes meanwhile keeps that change.</p>`,
      action: 'Restore',
      command: this.command(moment),
      run: () => enqueue(`Restore ${this.name}`, job => carryOut(job, this.place, plan)),
    });
  }

  /** @param {Planned} row */
  cells({ key, action, error, earlier, current_size }) {
    const name = key.slice(this.place.prefix.length) || './';
    const restore = () =>
      attempt(this, () =>
        enqueueRestore(`Restore ${name}`, this.place, {
          goal: { from: 'history', start: { after: this.plan?.findings.start }, until: this.plan?.findings.end },
          keys: [key],
        }),
      );
    const isBlocked = error && this.mayRestore && action !== 'forgotten';
    return html`<td title=${visible(name)}>${named(name)}</td>
      <td><span class=${`badge ${isBlocked ? 'risk' : action}`}>${isBlocked ? 'is blocked' : EFFECTS[action]}</span></td>
      <td class="number soft wide">${current_size === null ? '–' : size(current_size)}</td>
      <td class="number wide">${earlier ? size(earlier.size) : '–'}</td>
      <td class="act wide">${when(
        earlier && !error && !this.working,
        () => html`<button class="link soft"
        aria-label=${`Restore only ${visible(name)}`} @click=${restore}>Restore</button>`,
      )}</td>`;
  }

  /** @param {Plan} plan */
  totals(plan) {
    const keys = this.mayRestore ? allowed(plan) : plan.keys;
    return totalsView([...keys, ...plan.kept], ['undelete', 'revert', this.deletesNew ? 'delete' : 'keep']);
  }

  view() {
    const { moment, plan, working } = this;
    if (!moment) {
      return html`<section class="blank" aria-label="Plan"><h2>Pick a moment</h2>
        <p>Drag the handle of the timeline, or choose an event in the list. You see what would change before anything is
          restored.</p></section>`;
    }
    const amount = plan && !plan.refusal ? allowed(plan).length : 0;
    /** @param {Event} event */
    const toggle = event => {
      this.deletesNew = inputOf(event).checked;
      this.refresh();
    };
    return html`<section class="card preview" aria-label="Plan" aria-busy=${Boolean(working)}>
      <header><div><h2>Back to ${describeMoment(moment)}</h2>
          <p class="soft small" role="status">${working || when(plan, () => this.state())}</p></div>
        ${when(
          this.mayRestore,
          () => html`<div class="several"><label class="small"><input type="checkbox" name="deletesNew"
          .checked=${this.deletesNew} @change=${toggle}> Delete new files</label>
          ${when(may('root'), () => html`<button @click=${() => askToFork(this.place, moment)}>Open as a new bucket</button>`)}
          <button class="main" ?disabled=${amount === 0} @click=${() => this.confirm(moment)}>
            Restore${amount ? ` ${count(amount, 'file')}` : ''}</button></div>`,
        )}</header>
      ${alert(this.problem)}
      ${plan && when(this.rows.length, () => html`${this.totals(plan)}${when(this.mayRestore, () => notes(plan))}${this.table(this.rows)}`)}
      ${when(this.mayRestore, () => copyable(this.command(moment)))}</section>`;
  }

  state() {
    if (this.isOutdated)
      return html`Files have changed since this preview. ${quiet('Compare again', () => this.refresh())}`;
    if (this.rows.length === 0) return 'No file differs from that moment.';
    return this.mayRestore
      ? 'This is a preview. A restore can be undone.'
      : 'You may see this plan, but not restore it.';
  }
}

/** @param {Plan} plan Returns its obstacles, and the data that it writes again. */
function notes(plan) {
  const blocked = plan.keys.filter(it => it.error);
  const copied = allowed(plan).reduce((sum, it) => sum + it.copied_bytes, 0);
  return html`${plan.refusal && html`<p class="banner" role="alert">${prose(sentence(plan.refusal.message))}</p>`}
    ${when(blocked.length, () => html`<p class="banner">${count(blocked.length, 'file')} cannot be restored. ${prose(reasonsOf(plan))}</p>`)}
    ${when(copied, () => html`<p class="soft small">${size(copied)} are written again, for the redundancy or encryption of the bucket.</p>`)}`;
}
