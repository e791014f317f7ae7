// The dialogs "Restore deleted files" and "Restore to a time" of a bucket with versioning. Each shows its plan first.
import { html } from '../view.js';
import { failure } from '../api.js';
import { ask, redraw } from '../dialog.js';
import { command, visible } from '../names.js';
import { enqueue } from '../queue.js';
import { count, number } from '../text.js';
import { alert, exactly, inputOf, named, onClock, prose, quiet, when } from '../widgets.js';
import { can, canHere } from './place.js';
import { allowed, findSeries, prepare, reasonsOf } from './plan.js';
import { EFFECTS, totalsView } from './preview.js';
import { carryOut, nameOf } from './restore.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./plan.js').Plan} Plan */
/** @typedef {import('./plan.js').Series} Series */
/** @typedef {import('./plan.js').Work} Work */

/**
 * @typedef {object} Mode
 * @property {string} title
 * @property {string} timeLabel
 * @property {string} nothing What the dialog says if the folder has no such series.
 * @property {string} note
 * @property {boolean} onlyDeleted Whether a series consists only of the deletes of files that are still deleted.
 * @property {(series: Series) => number} timeFor Returns the time that takes back a series and all later ones.
 * @property {(time: number) => object} wanted Returns the versions to restore.
 * @property {(place: Place, time: string) => string} command
 */

/** The most files that the preview names. */
const MOST_ROWS = 200;

/** @type {Mode} */
const DELETED = {
  title: 'Restore deleted files',
  timeLabel: 'Files that were deleted since',
  nothing: 'This folder has no deleted file of which a version is left.',
  note: 'Each file comes back as it was when it was deleted. No existing file changes.',
  onlyDeleted: true,
  timeFor: series => series.first_ms,
  wanted: time => ({ 'deleted-since': time }),
  command: (place, time) => command('kvfs undo -r', nameOf(place), '--since', time, '--no-clobber'),
};

/** @type {Mode} */
const TO_A_TIME = {
  title: 'Restore to a time',
  timeLabel: 'Time to restore',
  nothing: 'The versions of this folder show no delete and no overwrite.',
  note: 'Changes up to the end of that second stay, and so do new files. All versions are kept.',
  onlyDeleted: false,
  // A list of versions has only whole seconds.
  timeFor: series => series.first_ms - 1000,
  wanted: time => ({ at: time }),
  command: (place, time) =>
    command('kvfs restore', nameOf(place), '--to', time, place.summary.has_history && '--from-versions'),
};

/** @param {Place} place */
export const listsVersions = place => place.summary.versioning !== 'never' && can(place, 'ListBucketVersions');

/** @param {Place} place Returns the buttons that open the dialogs, if the caller may use them here. */
export const restoreButtons = place =>
  when(listsVersions(place) && can(place, 'GetObjectVersion') && canHere(place, 'write'), () =>
    [DELETED, TO_A_TIME].map(mode => quiet(mode.title, () => new Restore(place, mode).open())),
  );

class Restore {
  /** @type {Series[]} */
  series = [];
  /** The chosen time, or `NaN`. */
  time = Number.NaN;
  /** The last complete value of the field for that time. */
  entered = '';
  /** @type {Plan | undefined} Absent until the plan for the chosen time is complete. */
  plan;
  /** @type {string | undefined} */
  problem;
  working = '';
  #stop = new AbortController();

  /**
   * @param {Place} place
   * @param {Mode} mode
   */
  constructor(place, mode) {
    this.place = place;
    this.mode = mode;
  }

  async open() {
    const { place, mode } = this;
    const amount = () => (this.plan ? allowed(this.plan).length : 0);
    ask({
      title: `${mode.title}: ${nameOf(place)}`,
      body: () => this.view(),
      get action() {
        return amount() > 0 && `Restore ${count(amount(), 'file')}`;
      },
      command: () => mode.command(place, Number.isNaN(this.time) ? 'TIME' : new Date(this.time).toISOString()),
      closed: () => this.#stop.abort(),
      run: () => {
        const { plan } = this;
        // Enter in a field submits the form, also while it has no button.
        if (!plan || amount() === 0)
          throw new Error('Wait for the preview, or choose a time at which the files differ.');
        enqueue(`Restore ${nameOf(place)}`, job => carryOut(job, place, plan));
      },
    });
    await this.compute(async work => {
      this.series = await findSeries(place, mode.onlyDeleted, work);
      if (this.series.length === 0) return undefined;
      this.time = mode.timeFor(this.series[0]);
      this.entered = onClock(this.time);
      return this.find(work);
    });
  }

  /** @param {(work: Work) => Promise<Plan | undefined>} find Replaces the plan, and cancels the search for an earlier one. */
  async compute(find) {
    this.#stop.abort();
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    /** @param {string} text */
    const report = text => {
      if (signal.aborted) return;
      this.working = text;
      redraw();
    };
    Object.assign(this, { plan: undefined, problem: undefined });
    report('Reading the versions…');

    const found = await find({ signal, report }).then(
      plan => ({ plan }),
      error => ({ problem: failure(error).message }),
    );
    if (!signal.aborted) Object.assign(this, found);
    report('');
  }

  /** @param {Work} work */
  async find(work) {
    const { place, mode, time } = this;
    if (!(time >= 0)) throw new Error('Enter a date since 1970, and a time.');
    return prepare(place, { goal: { from: 'versions', wanted: mode.wanted(time) } }, work);
  }

  /** @type {(time: number, entered?: string) => void} */
  pick(time, entered = onClock(time)) {
    this.time = time;
    // While one part of the field is cleared, its value is empty. Writing that back would clear the other parts.
    this.entered = entered || this.entered;
    this.compute(work => this.find(work));
  }

  view() {
    const { mode, series, plan } = this;
    const differs = plan && plan.keys.length + plan.kept.length + plan.leftOut.length > 0;
    const unchanged = series.length ? 'No file has to be restored for this time.' : mode.nothing;
    const result = differs || this.problem ? '' : unchanged;
    return html`${when(series.length, () => this.choice())}
      <div class="outcome" aria-busy=${Boolean(this.working)}>
        <p class="soft" role="status">${this.working || result}</p>${alert(this.problem)}
        ${plan && when(differs, () => this.preview(plan))}</div>`;
  }

  choice() {
    const { mode, series, time } = this;
    const isListed = series.some(it => mode.timeFor(it) === time);
    /** @param {Series} it */
    const option = it =>
      html`<option value=${mode.timeFor(it)} .selected=${mode.timeFor(it) === time}>${describe(it)}</option>`;
    return html`<label class="field"><span>Go back to before</span>
        <select name="series" @change=${(/** @type {Event} */ event) => this.pick(Number(inputOf(event).value))}>
          ${series.map(option)}<option disabled ?hidden=${isListed} .selected=${!isListed}>another time</option></select></label>
      <label class="field"><span>${mode.timeLabel}</span>
        <input type="datetime-local" name="time" step="1" .value=${this.entered}
          @change=${(/** @type {Event} */ event) => this.pick(new Date(inputOf(event).value).getTime(), inputOf(event).value)}></label>`;
  }

  /** @param {Plan} plan */
  preview(plan) {
    const steps = [...plan.keys, ...plan.kept];
    steps.sort((a, b) => Number(!a.error) - Number(!b.error) || (a.key < b.key ? -1 : 1));
    const blocked = steps.filter(it => it.error);
    /** @param {import('./plan.js').Planned} step */
    const row = ({ key, action, error }) => {
      const name = key.slice(this.place.prefix.length) || './';
      const isBlocked = error && action !== 'forgotten';
      return html`<tr><td title=${visible(name)}>${named(name)}</td>
        <td class="effect"><span class=${`badge ${isBlocked ? 'risk' : action}`}>${isBlocked ? 'is blocked' : EFFECTS[action]}</span></td></tr>`;
    };
    return html`${totalsView(
      steps.filter(it => !it.error),
      this.mode === DELETED ? ['undelete'] : ['undelete', 'revert', 'keep'],
    )}
      ${when(blocked.length, () => html`<p class="banner">${count(blocked.length, 'file')} cannot be restored. ${prose(reasonsOf(plan))}</p>`)}
      ${when(plan.leftOut.length, () => html`<p class="banner">Names that are not UTF-8 are left out: ${count(plan.leftOut.length, 'file')}.</p>`)}
      <div class="planned" tabindex="0" role="group" aria-label="Files that differ">
        <table><tbody>${steps.slice(0, MOST_ROWS).map(row)}</tbody></table></div>
      ${when(steps.length > MOST_ROWS, () => html`<p class="soft small">and ${number(steps.length - MOST_ROWS)} more</p>`)}
      <p class="small">${this.mode.note} You can undo this.</p>`;
  }
}

/** @param {Series} series */
function describe({ first_ms, deleted, replaced }) {
  const parts = [deleted && count(deleted, 'delete'), replaced && count(replaced, 'overwrite')];
  return `${exactly(first_ms)}: ${parts.filter(Boolean).join(' and ')}`;
}
