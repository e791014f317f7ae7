// Reads and writes the XML of S3, whose keys and tags can contain characters that XML 1.0 forbids.

const ENTITIES = /** @type {Record<string, string>} */ ({ amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" });

/**
 * Returns the root of a document that the store has written. Attributes are left out.
 *
 * The parser of a browser refuses the whole document for one `&#1;`, so one key could hide all others.
 * @param {string} source
 * @returns {Element}
 */
export function parseXml(source) {
  const owner = document.implementation.createDocument(null, 'document');
  /** @type {Element} */
  let parent = owner.documentElement;
  for (const [, closes, name, isEmpty, text] of source.matchAll(/<\?[^>]*>|<(\/?)(\w+)[^>]*?(\/?)>|([^<]+)/g)) {
    if (text) {
      parent.append(
        text.replace(/&(#?)(\w+);/g, (all, isNumber, word) =>
          isNumber ? String.fromCodePoint(Number(`0${word}`)) : (ENTITIES[word] ?? all),
        ),
      );
    } else if (closes) {
      parent = parent.parentElement ?? parent;
    } else if (name) {
      const child = parent.appendChild(owner.createElement(name));
      if (!isEmpty) parent = child;
    }
  }
  if (parent !== owner.documentElement || !parent.firstElementChild) throw new Error('The response is incomplete.');
  return parent.firstElementChild;
}

/**
 * Returns an element with a text, or with a list of elements. Without content, returns an empty string.
 * @param {string} name
 * @param {string | number | string[] | undefined} content
 */
export function tag(name, content) {
  if (content === undefined) return '';
  const inner = Array.isArray(content)
    ? content.join('')
    : String(content).replace(/[&<>\p{Cc}]/gu, it => `&#${it.codePointAt(0)};`);
  return `<${name}>${inner}</${name}>`;
}

/** @type {(element: Element) => string} Returns the source of a parsed element. */
export const sourceOf = element =>
  tag(element.tagName, element.children.length ? [...element.children].map(sourceOf) : (element.textContent ?? ''));

/** The elements that `aws` takes as a list with the plural of their name, and those that are no text there. */
const LISTED = /^(Rule|CORSRule|(Allowed|Expose)\w+|\w*Transition)$/;
const LITERAL = /Days|^(NewerNoncurrentVersions|MaxAgeSeconds|ObjectSize\w+|ExpiredObject\w+)$/;

/** @param {Element} configuration Returns lifecycle or CORS rules as the JSON that `aws s3api` takes. */
export const jsonOf = configuration => JSON.stringify(fieldsOf(configuration));

/** @type {(element: Element) => Record<string, unknown>} */
function fieldsOf(element) {
  /** @type {Record<string, unknown>} */
  const fields = {};
  for (const child of element.children) {
    const name = child.tagName;
    const content = child.textContent ?? '';
    const plain = LITERAL.test(name) ? JSON.parse(content.replace(/^0+(?=\d)/, '')) : content;
    const value = child.children.length || name === 'Filter' ? fieldsOf(child) : plain;
    const isListed = LISTED.test(name) || (name === 'Tag' && element.tagName === 'And');
    if (isListed) fields[`${name}s`] = [fields[`${name}s`] ?? [], value].flat();
    else fields[name] = value;
  }
  return fields;
}

/** @type {(element: Element | undefined, selector: string) => string[]} */
export const textsOf = (element, selector) =>
  [...(element?.querySelectorAll(selector) ?? [])].map(it => it.textContent ?? '');
