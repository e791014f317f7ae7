// What a person sees instead of a list of buckets or files that no policy allows.
//
// Somebody with rights for one folder may not list the folders above it, and may not read the policy that names it. So
// the page asks for the name.
import { html, nothing } from './view.js';
import { submitted } from './controls.js';
import { field } from './dialog.js';
import { decode } from './text.js';

/** Returns the page for the address that was refused. */
export function view() {
  const [bucket, ...parts] = location.hash.startsWith('#/buckets/') ? location.hash.split('/').slice(2).map(decode) : [];
  const isFile = Boolean(parts.at(-1));
  const place = [bucket, ...parts].join('/');

  /** @param {SubmitEvent} event */
  const open = event => {
    const names = submitted(event).place.trim().split('/');
    location.hash = `#/buckets/${[bucket, ...names].filter(Boolean).map(encodeURIComponent).join('/')}/`;
  };
  const hint = bucket
    ? html`<p>If you have rights for a folder in ${bucket}, enter its name.</p>
      ${field('place', 'Folder', { example: 'teams/design/' })}`
    : html`<p>Ask an administrator for rights. If somebody has shared a bucket with you, enter its name.</p>
      ${field('place', 'Bucket or folder', { example: 'photos' })}`;
  return html`${bucket ? html`<nav class="path" aria-label="Path"><a href="#/buckets">Buckets</a></nav>` : nothing}
    <header class="head">
      <h1>${bucket ? `You may not ${isFile ? 'read' : 'list'} ${place}` : 'There are no buckets that you may list.'}</h1>
    </header>
    <form class="narrow" @submit=${open}>${hint}<p class="buttons"><button class="main">Open</button></p></form>`;
}
