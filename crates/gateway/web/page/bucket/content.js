// The preview of a file's content in its details.
import { html } from '../view.js';
import { visible } from '../names.js';
import { link } from '../requests.js';
import { state } from '../state.js';
import { size } from '../text.js';
import { when } from '../widgets.js';

/** @typedef {import('./listing.js').Entry} Entry */

/** The maximum number of bytes of a text that are shown. */
const EXCERPT = 16 * 2 ** 10;

/** The validity of the link of a preview, in seconds. A player uses it each time that it seeks. */
const PREVIEW_SECONDS = 4 * 3600;

/** A PDF is loaded into memory for its preview. */
const MOST_PDF_BYTES = 32 * 2 ** 20;

/** The types that clients store if they do not know the type of a file. The name then decides. */
const UNKNOWN = /^((application|binary)\/octet-stream)?$/;

const KINDS = [
  { kind: 'image', types: /^image\//, names: /\.(avif|bmp|gif|ico|jpe?g|png|webp)$/i },
  { kind: 'audio', types: /^audio\//, names: /\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i },
  { kind: 'video', types: /^video\//, names: /\.(m4v|mkv|mov|mp4|ogv|webm)$/i },
  { kind: 'pdf', types: /^application\/pdf\b/, names: /\.pdf$/i },
];

/** @param {string} text */
const note = text => html`<p class="soft">${text}</p>`;

/** @type {(bucket: string, entry: Entry, type: string) => Promise<unknown>} Returns the preview, or why there is none. */
export async function previewOf(bucket, entry, type) {
  if (entry.size === 0) return note('This file is empty.');
  const { key } = entry;
  const url = await link(bucket, key, PREVIEW_SECONDS);
  const { kind } = KINDS.find(it => (UNKNOWN.test(type) ? it.names.test(key) : it.types.test(type))) ?? {};
  if (kind === 'image') return mediaView('img', { src: url, alt: `Preview of ${visible(key)}` });
  if (kind === 'audio' || kind === 'video') return mediaView(kind, { src: url, controls: true, preload: 'metadata' });
  if (kind !== 'pdf') return textView(url, entry, type);
  if (entry.size > MOST_PDF_BYTES) return note(`A PDF file of more than ${size(MOST_PDF_BYTES)} has no preview.`);
  return navigator.pdfViewerEnabled ? pdfView(url, key) : note('This browser cannot show PDF files.');
}

/** @type {(tag: 'img' | 'audio' | 'video', properties: object) => Element} */
function mediaView(tag, properties) {
  const box = document.createElement('div');
  const media = box.appendChild(Object.assign(document.createElement(tag), properties));
  media.addEventListener('error', () =>
    Object.assign(box, { className: 'soft', textContent: 'This browser cannot show this file.' }),
  );
  return box;
}

/** @type {(url: string, entry: Entry, type: string) => Promise<unknown>} Shows any file that begins with text. */
async function textView(url, entry, type) {
  const isCut = entry.size > EXCERPT;
  /** @type {Record<string, string>} */
  const headers = isCut ? { range: `bytes=0-${EXCERPT - 1}` } : {};
  const response = await fetch(url, { headers, cache: 'no-store', signal: state.signal });
  if (!response.ok) throw new Error(`The preview could not be loaded: the server responded with ${response.status}.`);
  const bytes = (await response.arrayBuffer()).slice(0, EXCERPT);

  // With `stream`, the decoder holds back a character that the excerpt cuts.
  const text = decoderOf(type).decode(bytes, { stream: isCut });
  if (text.includes('\0') || (text.includes('\ufffd') && !type.startsWith('text/')))
    return note('There is no preview for this kind of file.');
  return html`<pre class="excerpt" tabindex="0" role="group" aria-label="Preview of the text">${text}</pre>
    ${when(isCut, () => note(`The preview shows the first ${size(EXCERPT)} of ${size(entry.size)}.`))}`;
}

/** @param {string} type Returns a decoder for the charset of this type. */
function decoderOf(type) {
  try {
    return new TextDecoder(/;\s*charset="?([\w-]+)/i.exec(type)?.[1]);
  } catch {
    // The browser does not know this charset, so UTF-8 is the best guess.
    return new TextDecoder();
  }
}

/**
 * Returns a frame that shows a PDF once it is loaded. Browsers show none in the sandbox that objects have, so it gets a
 * blob. The fixed type hands that to the viewer of the browser, which has its own origin, even if the file is HTML.
 * @type {(url: string, key: string) => Element}
 */
function pdfView(url, key) {
  const box = Object.assign(document.createElement('div'), { className: 'pdf' });
  fetch(url, { cache: 'no-store', signal: state.signal })
    .then(async response => {
      if (!response.ok) throw new Error(response.statusText);
      const blob = URL.createObjectURL(new Blob([await response.blob()], { type: 'application/pdf' }));
      // The viewer has read it long before.
      setTimeout(() => URL.revokeObjectURL(blob), 60_000);
      box.append(
        Object.assign(document.createElement('iframe'), {
          src: `${blob}#toolbar=0&view=FitH`,
          title: `Preview of ${visible(key)}`,
        }),
      );
    })
    .catch(() => box.append('The preview could not be loaded.'));
  return box;
}
