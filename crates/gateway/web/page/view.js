// Turns templates into the page, and updates only what has changed.
//
//   render(html`<p class=${kind}>${text}</p>`, element)
//
// A value is either the whole value of an attribute, without quotes, or a child. `@click` adds a listener, `.value`
// sets a property, and `?disabled` switches an attribute. A child is text, a template, a list of children, or
// `nothing`.

export const nothing = Symbol('nothing');
export const html = (strings, ...values) => ({ strings, values, kind: 'html' });
export const svg = (strings, ...values) => ({ strings, values, kind: 'svg' });

/** Shows `template` in `element`, instead of what was there before. */
export function render(template, element) {
  element.shown ??= new Child(element.appendChild(document.createComment('')));
  element.shown.set(template);
}

// Pages may demand that all HTML comes from a policy with a name. The texts of templates are part of the code.
const policy = globalThis.trustedTypes?.createPolicy('view', { createHTML: text => text })
  ?? { createHTML: text => text };
const parsed = new WeakMap();

/** Returns the parsed template, with the attribute or child of each value. */
function parse({ strings, kind }) {
  let known = parsed.get(strings);
  if (known) return known;

  const names = [];
  let text = strings[0];
  strings.slice(1).forEach((rest, nth) => {
    const attribute = /([.?@]?[\w-]+)=$/.exec(text)?.[1];
    names.push(attribute);
    text = attribute ? `${text.slice(0, -attribute.length - 1)}value-${nth}` : `${text}<!--value-${nth}-->`;
    text += rest;
  });

  const element = document.createElement('template');
  element.innerHTML = policy.createHTML(kind === 'svg' ? `<svg>${text}</svg>` : text);
  if (kind === 'svg') element.content.firstChild.replaceWith(...element.content.firstChild.childNodes);
  known = { content: element.content, names };
  parsed.set(strings, known);
  return known;
}

/** A copy of a template in the page. */
class Copy {
  constructor(template) {
    const { content, names } = parse(template);
    this.strings = template.strings;
    this.nodes = document.importNode(content, true);
    this.places = [];

    const found = [];
    const walker = document.createTreeWalker(this.nodes, NodeFilter.SHOW_ELEMENT | NodeFilter.SHOW_COMMENT);
    while (walker.nextNode()) found.push(walker.currentNode);
    for (const node of found) {
      if (node.nodeType === Node.COMMENT_NODE) {
        const nth = /^value-(\d+)$/.exec(node.data)?.[1];
        if (nth) this.places[nth] = new Child(node);
        continue;
      }
      for (const { name } of [...node.attributes]) {
        const nth = /^value-(\d+)$/.exec(name)?.[1];
        if (!nth) continue;
        node.removeAttribute(name);
        this.places[nth] = new Attribute(node, names[nth]);
      }
    }
    this.set(template.values);
  }

  set(values) {
    this.places.forEach((place, nth) => place.set(values[nth]));
  }
}

class Attribute {
  constructor(element, name) {
    this.element = element;
    this.kind = '.?@'.includes(name[0]) ? name[0] : '';
    this.name = this.kind ? name.slice(1) : name;
    if (this.kind === '@') element.addEventListener(this.name, event => this.value(event));
  }

  set(value) {
    // A user may have changed the property since then.
    const old = this.kind === '.' ? this.element[this.name] : this.value;
    this.value = value;
    if (value === old || this.kind === '@') return;

    if (this.kind === '.') this.element[this.name] = value;
    else if (this.kind === '?') this.element.toggleAttribute(this.name, Boolean(value));
    else if (value === nothing) this.element.removeAttribute(this.name);
    else this.element.setAttribute(this.name, value);
  }
}

/** What is shown between two comments. */
class Child {
  constructor(end) {
    this.end = end;
    this.begin = document.createComment('');
    end.before(this.begin);
  }

  set(value) {
    if (Array.isArray(value)) this.list(value);
    else if (value?.strings) this.template(value);
    else this.text(value === nothing || value === undefined ? '' : String(value));
  }

  template(value) {
    if (this.copy?.strings === value.strings) return this.copy.set(value.values);
    const copy = new Copy(value);
    this.replace(copy.nodes);
    this.copy = copy;
  }

  text(value) {
    if (this.value === value) return;
    this.replace(document.createTextNode(value));
    this.value = value;
  }

  list(values) {
    if (!this.items) {
      this.replace(document.createDocumentFragment());
      this.items = [];
    }
    while (this.items.length > values.length) this.items.pop().remove();
    values.forEach((value, nth) => {
      this.items[nth] ??= new Child(this.end.parentNode.insertBefore(document.createComment(''), this.end));
      this.items[nth].set(value);
    });
  }

  replace(nodes) {
    while (this.begin.nextSibling !== this.end) this.begin.nextSibling.remove();
    this.end.before(nodes);
    this.copy = this.items = this.value = undefined;
  }

  remove() {
    this.replace(document.createDocumentFragment());
    this.begin.remove();
    this.end.remove();
  }
}
