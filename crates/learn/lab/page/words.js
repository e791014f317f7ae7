// Says in plain words what a line of a script, a status code or a message means. What it does not know stays as it is.

const statuses = {
  200: 'OK', 201: 'stored', 204: 'deleted', 400: 'invalid', 403: 'refused', 404: 'not found', 502: 'error', 503: 'not available',
};
const methods = { PUT: 'store', GET: 'read', HEAD: 'look up', DELETE: 'delete' };
const comparisons = { '=': '', '>=': 'at least ', '>': 'more than ', '<=': 'at most ', '<': 'less than ' };

const lowered = text => text[0].toLowerCase() + text.slice(1);
const files = (node, chunk) => (chunk === 'all' ? `all files on ${node}`
  : `chunk ${chunk.slice(0, 4)} on ${node === 'all' ? 'all nodes' : node}`);

/** The numbers that scripts ask for. */
const numbers = [
  [/^files all$/, () => 'files on all nodes'],
  [/^files (\S+)$/, node => `files on ${node}`],
  [/^copies (\S+)$/, name => `disks that have “${name}”`],
  [/^confirmed (\S+)$/, name => `disks that have confirmed “${name}”`],
  [/^spread (\S+)$/, name => `nodes of each stripe of “${name}”`],
  [/^domains \S+$/, () => 'failure domains of each chunk'],
  [/^shared (\S+) (\S+)$/, (one, other) => `chunks that “${one}” and “${other}” share`],
  [/^own (\S+) (\S+)$/, (one, other) => `chunks of “${other}” that “${one}” lacks`],
  [/^(chunks|objects|leaders|voters)$/, name => name],
  [/^distinct-chunks$/, () => 'different chunks on the disks'],
  [/^nodes$/, () => 'data nodes that are up'],
  [/^keys$/, () => 'signing keys'],
  [/^term$/, () => 'terms so far'],
  [/^failures (\S+)$/, node => `failed probes of ${node}`],
  [/^(?:degraded|status data\.reduced)$/, () => 'chunks that lack a copy'],
  [/^status data\.critical$/, () => 'chunks with a single copy'],
  [/^status unreachable$/, () => 'unreachable files'],
  [/^status repair\.replicas/, () => 'files that repairs have created'],
  [/^planned$/, () => 'files in the repair plan'],
  [/^planned (add|drain)=(\S+)$/, (change, node) => `files that it takes to ${change} ${node}`],
];

/** Returns the entry for a verb that compares a number with a limit. */
const condition = (verb, words) => [
  new RegExp(`^${verb} (.+) ([<>]?=|[<>]) (\\d+)$`),
  (query, sign, limit) => {
    const what = translate(numbers, query);
    return what && words(what, comparisons[sign] + limit);
  },
];

/** Returns the words for a line that contains another line. */
const around = (line, words) => {
  const inner = commandInWords(line);
  return inner && words(lowered(inner));
};

const commands = [
  [/^plant (.+)$/, line => around(line, inner => `The planted bug: ${inner}`)],
  [/^(repeat|parallel) (\d+) (.+)$/, (verb, count, line) =>
    around(line.replaceAll('$i', '…'), inner => `${count} times${verb === 'parallel' ? ' at once' : ''}: ${inner}`)],
  [/^(.+) through=(\S+)(.*)$/, (line, gateway, rest) => around(line + rest, inner => `Through ${gateway}: ${inner}`)],
  [/^gateway (.+)$/, settings => `Use the settings ${settings.replaceAll('=', ' ').replace(/(\S+ \S+) /g, '$1, ')}`],
  [/^cluster /, () => 'Start the machines'],
  // Objects.
  [/^put (\S+) .*ec=(\S+)/, (name, scheme) => `Store “${name}” as ${scheme} shards`],
  [/^put (\S+) .*w=(\S+)/, (name, disks) => `Store “${name}” on ${disks} ${disks === '1' ? 'disk' : 'disks'}`],
  [/^put (\S+)/, name => `Store “${name}”`],
  [/^cut-put (\S+)/, name => `Begin to store “${name}”, and disconnect`],
  [/^get (\S+) r=(\d+)$/, (name, disks) => `Read “${name}” from ${disks} disks`],
  [/^get (\S+)/, name => `Read “${name}”`],
  [/^delete (\S+)$/, name => `Delete “${name}”`],
  [/^inspect (\S+)$/, name => `Ask the coordinators about “${name}”`],
  [/^load (reads|writes)/, kind => `Begin a steady load of ${kind}`],
  [/^end-load$/, () => 'End the load'],
  [/^any-lost (\d+) (\S+)$/, (count, name) => `Read “${name}” without each choice of ${count} nodes`],
  // Signed URLs.
  [/^request (\w+) (\S+)(?: text="[^"]*")?(.*)$/, (method, name, changes) =>
    [`Use a URL to ${methods[method]} “${name}”`, ...changes.split(' ').filter(Boolean).map(urlInWords)].join(', ')],
  [/^(rotate|remove)-key (\S+)$/, (verb, key) => `${verb === 'rotate' ? 'Add' : 'Remove'} the signing key ${key}`],
  [/^sign-with (\S+)$/, key => `Sign with the key ${key}`],
  [/^wait-until accepted \S+ key=(\S+) = (\d)$/, (key, is) => `Wait until the key ${key} is ${is === '1' ? 'accepted' : 'refused'}`],
  // Machines and their files.
  [/^kill (\S+)$/, who => `Kill ${who}`],
  [/^start (\S+)$/, who => `Start ${who}`],
  [/^stop (\S+)$/, who => `Pause ${who}`],
  [/^cont (\S+)$/, who => `Resume ${who}`],
  [/^(?:cut|unplug) (\S+)$/, who => `Disconnect ${who}`],
  [/^mend (\S+)$/, who => `Reconnect ${who}`],
  [/^wipe (\S+)$/, who => `Erase the disk of ${who}`],
  [/^take-in (\S+)$/, who => `Add ${who} to the group`],
  [/^add-node (\S+)$/, node => `Register ${node}`],
  [/^remove-node (\S+)$/, node => `Remove ${node}`],
  [/^drain-node (\S+)$/, node => `Drain ${node}`],
  [/^replace-node (\S+)$/, node => `Accept the new disk of ${node}`],
  [/^relabel (\S+) domain=(\S+)$/, (node, domain) => `Put ${node} into the failure domain ${domain}`],
  [/^corrupt (\S+) (\S+)/, (node, chunk) => `Damage ${files(node, chunk)}`],
  [/^lose (\S+) (\S+)$/, (node, chunk) => `Delete ${files(node, chunk)}`],
  [/^repair check$/, () => 'Check all files'],
  [/^repair pause$/, () => 'Pause the repairs'],
  [/^repair resume$/, () => 'Resume the repairs'],
  [/^repair run/, () => 'Run a round of repairs'],
  // Questions.
  [/^wait-until (?:safe|metric kvfs_data_safe) = (\d)$/, is => `Wait until the store reports that the data is ${is === '1' ? '' : 'not '}safe`],
  condition('wait-until', (what, limit) => `Wait until the number of ${what} is ${limit}`),
  condition('expect', (what, limit) => `Is the number of ${what} ${limit}?`),
  [/^hashes$/, () => 'Compare the coordinators'],
  [/^placed /, () => 'Is each copy on the right node?'],
  [/^share (\S+)/, node => `How much has ${node} received?`],
  [/^simulate from=(\d+) to=(\d+)/, (from, to) => `Compute a change from ${from} to ${to} nodes`],
  [/^chunk-sizes (\S+)$/, name => `How large are the chunks of “${name}”?`],
  [/^chunk-names (\S+)$/, name => `Do the file names of “${name}” match the bytes?`],
  ...numbers.map(([pattern, words]) => [pattern, (...parts) => `Count the ${words(...parts)}`]),
  // The checks at the end of each story.
  [/^bodies$/, () => 'At the end: read all objects'],
  [/^placement$/, () => 'At the end: are all copies on the right nodes?'],
  [/^disks$/, () => 'At the end: are all files on the disks intact?'],
  [/^logs$/, () => 'At the end: has a process logged an error?'],
  [/^fsck$/, () => 'At the end: do the disks have all files that the metadata lists?'],
];

const urlParts = { sig: 'signature', exp: 'expiry', kid: 'key id' };
const urls = [
  [/^expires=-(\d+)$/, seconds => `expired ${seconds} s ago`],
  [/^expires=(\d+)$/, seconds => `valid for ${seconds} s`],
  [/^for-\w+=(\S+)$/, value => `but signed for “${value}”`],
  [/^key=(\S+)$/, key => `signed with the key ${key}`],
  [/^(sig|exp|kid)=none$/, part => `without its ${urlParts[part]}`],
  [/^(sig|exp|kid)=/, part => `with a changed ${urlParts[part]}`],
];
const urlInWords = change => translate(urls, change) ?? change;

const answers = [
  [/^\d+ x (20[14]|503|200, \d+ bytes, equal)$/, answer => `${answerInWords(answer)} each time`],
  [/^200, \d+ bytes, equal$/, () => 'the bytes are unchanged'],
  [/^\d+ objects read back equal$/, () => 'they are unchanged'],
  [/^(\d{3})$/, status => (statuses[status] ? `${statuses[status]} (${status})` : status)],
  [/^is dead$/, () => 'it is off'],
  [/^serves$/, () => 'it is up'],
  [/^(\d+) of \1 are the SHA-256 of their slice$/, () => 'yes'],
  [/^(?:(\d+) of \1 copies|\d+ copies of \d+ chunks) are where the formula puts them$/, () => 'yes'],
  [/^[^;]*; the script has (\w+) (\d+) more/, (verb, count) => `all but the ${count} that the story has ${verb}`],
  [/^\d+ files match their SHA-256 names, none is unfinished/, () => 'yes'],
  [/^\d+ processes logged no error, and none ended on its own$/, () => 'no'],
  [/^complete: /, () => 'yes'],
];

const messages = [
  [/^(PUT|GET|HEAD|DELETE) (.+)$/, (method, name) => `${methods[method]} “${name}”`],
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
