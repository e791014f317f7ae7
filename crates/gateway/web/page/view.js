// The templates of the console and the lab. They come from lit-html (ADR 162).
//
//   render(html`<p class=${kind}>${text}</p>`, element)
//
// A value is always text, never markup. `@click` adds a listener, `.value` sets a property, and `?disabled` switches
// an attribute.
export { html, nothing, render, svg } from './lit-html.js';
