/** Hooks that load data for a component, keep the old data while loading, and refresh it. */
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, RequestError, revision } from "./client";

export interface Data<T> {
  value: T | null;
  error: RequestError | null;
  /** Whether `value` is still that of the previous path, after 0.3 s of loading the new path. */
  isStale: boolean;
  /** The path to which the value belongs. */
  loadedPath: string | null;
  reload: () => void;
}

/** Loading is shown only after this time, because flicker disturbs more than it helps. */
const SHOW_LOADING_MS = 300;

/**
 * Loads `path`, and reloads it every `interval` milliseconds while the tab is visible. A `null`
 * path loads nothing.
 */
export function useData<T>(path: string | null, interval?: number): Data<T> {
  // The latest response, with the path for which it was requested.
  const [state, setState] = useState<{
    path: string | null;
    value: T | null;
    error: RequestError | null;
  }>({
    path: null,
    value: null,
    error: null,
  });
  const [isSlow, setSlow] = useState(false);
  const running = useRef<AbortController | null>(null);

  const load = useCallback(async () => {
    running.current?.abort();
    running.current = null;
    if (path === null) return setState({ path, value: null, error: null });

    const controller = new AbortController();
    running.current = controller;
    const slow = setTimeout(() => setSlow(true), SHOW_LOADING_MS);

    try {
      const value = await get<T>(path, controller.signal);
      if (!controller.signal.aborted) setState({ path, value, error: null });
    } catch (error) {
      if (controller.signal.aborted) return;

      // The status 0 stands for an error without an HTTP response.
      const reason = error instanceof RequestError ? error : new RequestError(0, String(error), "");
      // After an error the old value stays visible, unless the object no longer exists.
      setState((old) => ({ path, value: reason.status === 404 ? null : old.value, error: reason }));
    } finally {
      clearTimeout(slow);
      if (running.current === controller) {
        running.current = null;
        setSlow(false);
      }
    }
  }, [path]);

  // A layout effect sends the request early, so the server works while the browser draws the page.
  // A new `revision` means that all data must be loaded again, as after a change by the user.
  useLayoutEffect(() => {
    load();
    return () => running.current?.abort();
  }, [load, revision.value]);

  // A refresh is skipped while a request runs. Otherwise a slow request could never finish.
  const refresh = useCallback(() => running.current === null && load(), [load]);
  useInterval(refresh, interval);

  return {
    value: state.value,
    error: state.error,
    // Stale means that the value is that of an earlier path, and the new one is slow to load.
    isStale: isSlow && state.path !== path,
    loadedPath: state.path,
    reload: load,
  };
}

/** Calls a function at intervals while the tab is visible, and when it becomes visible again. */
export function useInterval(callback: () => void, interval: number | undefined): void {
  useEffect(() => {
    if (!interval) return;
    const call = () => document.visibilityState === "visible" && callback();
    const timer = setInterval(call, interval);
    document.addEventListener("visibilitychange", call);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", call);
    };
  }, [callback, interval]);
}
