// What all pages know: the status of the cluster, and what to do when something has changed.

export const state = {
  /** The answer of `/v1/admin/status`, or `undefined` before the first one. */
  status: undefined,
  /** Why the status is outdated. */
  problem: undefined,
  /** Is aborted when the reader leaves the page. */
  signal: new AbortController().signal,
  /** Loads the page after somebody has signed in. */
  begin: () => {},
  /** Replaces the page by the present state. */
  draw: () => {},
};

/** Runs `work`, and shows why it has failed. Returns `undefined` then. */
export async function attempt(place, work) {
  place.problem = undefined;
  place.isBusy = true;
  state.draw();
  try {
    return await work();
  } catch (error) {
    if (!error.isCancelled) place.problem = error.message;
  } finally {
    place.isBusy = false;
    state.draw();
  }
}
