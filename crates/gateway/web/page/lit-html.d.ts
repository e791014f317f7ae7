// The types of the part of lit-html that the pages use.
export function html(strings: TemplateStringsArray, ...values: unknown[]): object;
export function svg(strings: TemplateStringsArray, ...values: unknown[]): object;
export function render(value: unknown, container: HTMLElement): void;
export const nothing: unique symbol;
