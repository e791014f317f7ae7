// Shows the server's plan for a change of access while a dialog is filled in, and applies the plan that it has shown.
import { html, nothing } from './view.js';
import { failure, plan } from './api.js';
import { askToChange } from './controls.js';
import { redraw } from './dialog.js';
import { sentence } from './text.js';
import { prose } from './widgets.js';

/** @typedef {import('./controls.js').Fields} Fields */
/** @typedef {import('./controls.js').Lines} Lines */

/**
 * @template Result
 * @typedef {object} Plan The fields are explained in crates/gateway/s3-wire/src/plans/access.rs.
 * @property {string} fingerprint
 * @property {{ state: 'planned' | 'applied' | 'skipped' | 'invalid' | 'refused', reason?: string }} outcome
 * @property {string[]} changes
 * @property {string[]} warnings
 * @property {Result} result
 */

/** @typedef {{ bucket: string, name: 'bucket-access' | 'permissions' }} Subject A user, group or role has no bucket. */

/** A new plan is requested when the typing has rested for so many ms. */
const REST = 300;

/**
 * Returns the plan for a change. Throws if the server would refuse to apply it.
 * @type {(subject: Subject, change: object, signal?: AbortSignal | null) => Promise<Plan<any>>}
 */
export const planOf = async ({ bucket, name }, change, signal) =>
  accepted(await plan(bucket, name, { change }, signal));

/**
 * Applies the plan with this fingerprint. Throws if the settings have changed since it was made.
 * @type {(subject: Subject, change: object, fingerprint: string) => Promise<Plan<any>>}
 */
export const apply = async ({ bucket, name }, change, fingerprint) =>
  accepted(await plan(bucket, name, { change, apply: fingerprint }, null));

/** @param {Plan<any>} response */
function accepted(response) {
  const { state, reason } = response.outcome;
  if (state === 'skipped') throw new Error('Somebody has changed the permissions meanwhile, so nothing was saved.');
  if (reason) throw new Error(sentence(reason));
  return response;
}

/** @param {string[]} warnings */
export const warningsView = warnings => warnings.map(it => html`<p class="risk">${prose(sentence(it))}</p>`);

/**
 * Opens a dialog that shows the plan for its fields.
 * @template Result
 * @param {object} dialog
 * @param {Subject} dialog.subject
 * @param {string} dialog.title
 * @param {() => unknown} [dialog.body]
 * @param {string} dialog.action
 * @param {boolean} [dialog.isDanger]
 * @param {Lines | ((fields: Fields) => Lines)} dialog.command
 * @param {Fields} [dialog.initial] The values that the fields have at first.
 * @param {(fields: Fields) => object | undefined} dialog.change Returns `undefined` while a field is missing.
 * @param {(result: Result) => unknown} [dialog.effect] Describes the access after the change.
 */
export async function askToApply({ subject, body, initial = {}, change, effect, ...dialog }) {
  /** @type {{ key?: string, plan?: Plan<Result>, problem?: string }} */
  let shown = {};
  let latest = initial;
  /** @param {Fields} fields */
  const keyOf = fields => JSON.stringify(change(fields));

  /** @param {Fields} fields */
  async function refresh(fields) {
    const wanted = change(fields);
    /** @type {typeof shown} */
    const next = { key: keyOf(fields) };
    try {
      next.plan = wanted && (await planOf(subject, wanted, null));
    } catch (error) {
      next.problem = failure(error).message;
    }
    if (next.key === keyOf(latest)) shown = next;
    return next;
  }

  /** @param {Event} event */
  async function follow(event) {
    const { form } = /** @type {HTMLInputElement} */ (event.target);
    const fields = /** @type {Fields} */ (Object.fromEntries(new FormData(form ?? undefined)));
    latest = fields;
    await new Promise(done => setTimeout(done, REST));
    if (latest !== fields || shown.key === keyOf(fields) || !form?.isConnected) return;
    await refresh(fields);
    redraw();
  }

  /** @param {Fields} fields */
  async function run(fields) {
    latest = fields;
    const wasShown = shown.plan && shown.key === keyOf(fields);
    const { plan: planned, problem } = wasShown ? shown : await refresh(fields);
    if (!planned) {
      // The dialog shows the problem as its alert.
      shown = { key: shown.key };
      throw new Error(problem ?? 'Fill in all fields.');
    }
    if (!wasShown && planned.warnings.length) throw new Error('Read the warning, and confirm again.');
    try {
      await apply(subject, change(fields) ?? {}, planned.fingerprint);
    } catch (error) {
      await refresh(fields);
      throw error;
    }
  }

  const view = () => {
    const { plan: planned, problem } = shown;
    if (!planned) return problem ? html`<p class="risk">${prose(problem)}</p>` : nothing;
    const changes = planned.changes.length ? planned.changes : ['this changes nothing'];
    return [
      changes.map(it => html`<p>${prose(sentence(it))}</p>`),
      warningsView(planned.warnings),
      effect?.(planned.result),
    ];
  };
  await refresh(initial);
  askToChange({
    ...dialog,
    body: () => html`<div @input=${follow}>${body?.()}<div aria-live="polite">${view()}</div></div>`,
    run,
  });
}
