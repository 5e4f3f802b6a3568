// What the page can change, and who is offered it. The peer checks the role again with each request.
//
// An action has a `key` for its texts, the `name` of its job, peer or group, and `steps`: requests, each with the command that does the same.

export const mayOperate = ({ caller }) => caller.role !== 'viewer';
export const maySwitchGroup = (page) => mayOperate(page) && !page.caller.jobs;
export const mayDrain = ({ caller }) => caller.role === 'admin' && !caller.jobs;

const step = (verb, name, collection = 'jobs') => ({
  path: `${collection}/${encodeURIComponent(name)}/${verb}`,
  command: `peer ${collection === 'members' ? 'node ' : ''}${verb} ${name}`,
});

/** The peer refuses this step if the job's holds are no longer those that the dialog was opened for. */
function lift(verb, { name, holds_digest }) {
  const { path, command } = step(verb, name);
  return { path: `${path}?expect_holds=${holds_digest}`, command };
}

export function jobActions(job) {
  const { name, situation, cause } = job;
  // After a switch the applications write to the target, and the job must stay stopped.
  if (job.is_retired) return [];
  const single = (verb, key = verb) => ({ key, name, steps: [lift(verb, job)] });
  // Resuming consents to a schema change that waits, so the dialog names it.
  const notes = cause ? [cause.text] : [];
  switch (situation) {
    case 'failed':
      return [{ ...single('restart'), isPrimary: true }];
    case 'paused':
    case 'stopped':
      return [{ ...single('resume'), isPrimary: true, notes }];
    case 'schema_change':
      return [{ ...single('resume', 'consent'), isFinal: true, notes }];
    case 'conflict':
      return [single('resume', 'retry')];
    case 'held':
    case 'done':
      return [];
    default:
      return [{ key: 'pause', name, steps: [step('pause', name)] }, single('restart')];
  }
}

/** The ways past a conflict. Each gives up a row of one side. A row of the copy has no transaction to decide. */
export function conflictActions(job, gtid) {
  const { name } = job;
  if (!gtid) return [];
  const winner = (keep) => {
    const resolve = { ...step('resolve', name), command: `peer resolve ${name} --keep ${keep}`, body: () => JSON.stringify({ keep, gtid }) };
    return { key: `${keep}-wins`, name, isFinal: true, steps: [resolve] };
  };
  const skip = {
    ...step('skip', name),
    command: `peer skip ${name} ${gtid} --reason TEXT`,
    body: (reason) => JSON.stringify({ gtid, reason }),
  };
  return [winner('source'), winner('target'), { key: 'skip', name, isFinal: true, needsReason: true, steps: [skip, lift('resume', job)] }];
}

/** Starts a comparison of all rows, or stops the one that is running. Neither changes data, so the audit log records neither. */
export function verifyAction({ name }, isRunning) {
  const [key, flag] = isRunning ? ['stop-verify', ' --stop'] : ['verify', ''];
  const request = { command: `peer verify ${name}${flag}`, body: () => JSON.stringify({ stop: isRunning }) };
  return { key, name, isUnaudited: true, steps: [{ ...step('verification', name), ...request }] };
}

export function drainAction({ name, state }) {
  const verb = state === 'draining' ? 'undrain' : 'drain';
  return { key: verb, name, steps: [step(verb, name, 'members')] };
}

export function primaryAction({ name }, member) {
  const request = { command: `peer group switch ${name} ${member}`, body: () => JSON.stringify({ member }) };
  return { key: 'primary', name, member, steps: [{ ...step('switch', name, 'groups'), ...request }] };
}

/** An update names the version that was planned against, so that it cannot overwrite a colleague's change unseen. */
export function submitAction({ name, result, version, differences }, text) {
  const [query, flags] =
    result === 'update' ? [`?update=true&expect_version=${version}`, ` --update --expect-version ${version}`] : ['', ''];
  const steps = [{ path: `jobs${query}`, command: `peer submit ${name}.toml${flags}`, body: () => text }];
  return { key: result, name, steps, isPrimary: true, notes: differences.map(({ text, note }) => `${text}: ${note}`) };
}
