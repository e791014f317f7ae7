// Says in plain words what a line of a script, a status code or a message means. What it does not know stays as it is.

const statuses = { 200: 'OK', 201: 'stored', 204: 'deleted', 404: 'not found', 502: 'error', 503: 'not available' };
const methods = { PUT: 'store', GET: 'read', DELETE: 'delete' };

const commands = [
  [/^cluster /, () => 'Start the machines'],
  [/^put (\S+) .*w=(\d)/, (name, disks) => `Store “${name}” on ${disks} disks`],
  [/^put (\S+)/, name => `Store “${name}”`],
  [/^get (\S+)/, name => `Read “${name}”`],
  [/^delete (\S+)$/, name => `Delete “${name}”`],
  [/^kill (\S+)$/, who => `Kill ${who}`],
  [/^start (\S+)$/, who => `Start ${who} again`],
  [/^wait-until copies (\S+) = (\d+)$/, (name, count) => `Wait until ${count} disks have “${name}”`],
  [/^wait-until degraded >= 1$/, () => 'Wait until the store reports a missing copy'],
  [/^wait-until nodes = (\d+)$/, count => `Wait until ${count} data nodes are up`],
  [/^expect chunks = (\d+)$/, count => `Are there ${count} chunks?`],
  [/^copies (\S+)$/, name => `How many disks have “${name}”?`],
  [/^confirmed (\S+)$/, name => `How many disks have confirmed “${name}”?`],
  [/^chunk-names (\S+)$/, name => `Do the file names of “${name}” match the bytes?`],
  // The checks at the end of each story.
  [/^bodies$/, () => 'At the end: read all objects'],
  [/^placement$/, () => 'At the end: is each copy on the right node?'],
  [/^disks$/, () => 'At the end: are all files on the disks intact?'],
  [/^logs$/, () => 'At the end: has a process logged an error?'],
];

const answers = [
  [/^200, \d+ bytes, equal$/, () => 'the bytes are unchanged'],
  [/^\d+ objects read back equal$/, () => 'they are unchanged'],
  [/^(\d{3})$/, status => (statuses[status] ? `${statuses[status]} (${status})` : status)],
  [/^is dead$/, () => 'it is off'],
  [/^serves$/, () => 'it is up'],
  [/^(\d+) of \1 are the SHA-256 of their slice$/, () => 'yes'],
  [/^\d+ copies of \d+ chunks are where the formula puts them$/, () => 'yes'],
  [/^\d+ files match their SHA-256 names, none is unfinished/, () => 'yes'],
  [/^\d+ processes logged no error, and none ended on its own$/, () => 'no'],
];

const messages = [
  [/^(PUT|GET|DELETE) (.+)$/, (method, name) => `${methods[method]} “${name}”`],
  [/^(\d{3})$/, status => (statuses[status] ? `${statuses[status]} (${status})` : status)],
  [/^put (.+)$/, name => `“${name}” is stored`],
  [/^data$/, () => 'the bytes'],
];

function translate(table, text) {
  for (const [pattern, words] of table) {
    const found = pattern.exec(text);
    if (found) return words(...found.slice(1));
  }
  return undefined;
}

/** Returns what a command of a script does, or `undefined`. */
export const commandInWords = text => translate(commands, text);
export const answerInWords = text => translate(answers, text) ?? text;
export const messageInWords = text => translate(messages, text) ?? text;

/** Returns a sentence about an event, or `undefined` if it is not worth one. */
export function eventInWords(event) {
  switch (event.kind) {
    case 'send':
      return `${event.from} to ${event.to}: ${messageInWords(event.what)}${event.lost ? ' (lost)' : ''}`;
    case 'process':
      return `${event.who} ${event.up ? 'starts' : `is off: ${event.why}`}`;
    case 'copy':
      return event.state === 'held' ? `${event.node} has chunk ${event.chunk.slice(0, 4)} on disk` : undefined;
    case 'broken':
      return `Broken rule: ${event.why}`;
    default:
      return undefined;
  }
}
