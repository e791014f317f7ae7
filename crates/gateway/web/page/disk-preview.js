// Shows the store's plan for a change of its disks, and asks whether to apply it.
import { html, nothing } from './view.js';
import { failure } from './api.js';
import { ask } from './dialog.js';
import { diskName } from './node.js';
import { admin } from './requests.js';
import { count, sentence, size } from './text.js';
import { alert, prose } from './widgets.js';

/**
 * Opens a dialog at once, and fills it with the result of `load`. A dialog that the reader has closed stays closed.
 * @param {string} title
 * @param {(signal: AbortSignal) => Promise<object>} load Returns the other properties of the dialog.
 */
export async function preview(title, load) {
  const stop = new AbortController();
  ask({ title, body: html`<p class="soft">Computing what will happen…</p>`, closed: () => stop.abort() });
  const content = await load(stop.signal).catch(error => ({ body: alert(failure(error).message) }));
  if (!stop.signal.aborted && document.querySelector('dialog')?.open) ask({ title, ...content });
}

/** @type {(whatIf: Partial<Admin.WhatIf>, signal: AbortSignal) => Promise<Admin.RepairPlan>} */
export const planCopies = (whatIf, signal) => admin('POST', 'repair/plan', whatIf, signal);

/** @param {string[]} texts The warnings of a plan. */
export const warnings = texts => texts.map(text => html`<p class="risk">${prose(sentence(text))}</p>`);

/** @type {(action: string, plan: Admin.RepairPlan) => string} Returns the text of the button that confirms. */
export const withCost = (action, plan) => (plan.copies ? `${action}: copy ${size(plan.copy_bytes)}` : action);

/** @param {Admin.RepairPlan} plan Returns what repairs would do, as text and a table. */
export function copies(plan) {
  const rows = plan.nodes
    .filter(node => node.copies > 0)
    .map(
      node => html`<tr>
    <td>to ${diskName(node.addr)}</td>
    <td class="number">${count(node.copies, 'file')}</td>
    <td class="number">${size(node.copy_bytes)}</td>
  </tr>`,
    );
  const table = html`<table class="plan">
    <caption>${size(plan.copy_bytes)} will be copied:</caption><tbody>${rows}</tbody></table>`;
  const waiting = html`<p class="risk">${count(plan.waiting, 'chunk')} will lack a copy or shard, because too few disks
    are up. Bring a disk back, or add one.</p>`;
  return html`${rows.length ? table : nothing}
    ${plan.copies + plan.waiting === 0 ? html`<p>Nothing has to be copied.</p>` : nothing}
    ${plan.waiting ? waiting : nothing}
    ${plan.unreadable ? html`<p class="risk">${count(plan.unreadable, 'chunk')} would be unreadable.</p>` : nothing}`;
}
