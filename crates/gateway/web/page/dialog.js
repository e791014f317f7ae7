// A dialog that says what will happen before it happens.
import { html, nothing } from './view.js';
import { attempt, state } from './state.js';

/** The open dialog: `title`, `body`, `action` with the text of its button, and `run`. */
let open;
const progress = { problem: undefined, isBusy: false };

/**
 * Opens a dialog. If `run` succeeds, it is closed, unless `run` has opened the next one. Without `action`, there is
 * only a button to close it.
 */
export function ask(dialog) {
  open = dialog;
  progress.problem = undefined;
  state.draw();
  const element = document.querySelector('dialog');
  if (!element.open) element.showModal();
}

export function close() {
  document.querySelector('dialog')?.close();
}

async function run(event) {
  event.preventDefault();
  const before = open;
  const fields = Object.fromEntries(new FormData(event.target));
  const isDone = await attempt(progress, async () => {
    await open.run(fields);
    return true;
  });
  if (isDone && open === before) close();
}

function forget() {
  open = undefined;
  state.draw();
}

export const view = () => html`<dialog aria-labelledby="dialog" @close=${forget}>${open ? html`<form @submit=${run}>
  <h2 id="dialog">${open.title}</h2>
  ${typeof open.body === 'function' ? open.body() : open.body}
  ${progress.problem ? html`<p class="risk" role="alert">${progress.problem}</p>` : nothing}
  <p class="buttons">
    ${open.action ? html`<button class="main" ?disabled=${progress.isBusy}>${open.action}</button>` : nothing}
    <button type="button" @click=${close}>${open.action ? 'Cancel' : 'Close'}</button></p>
</form>` : nothing}</dialog>`;

export const field = (name, label, more = {}) => html`<label class="field"><span>${label}</span>
  <input name=${name} value=${more.value ?? ''} placeholder=${more.example ?? ''} ?required=${!more.isOptional}
    autocomplete="off" spellcheck="false"></label>`;
