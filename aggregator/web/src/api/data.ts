/** Hooks that fetch and poll data, keeping the previous value while a request is in flight. */
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, RequestError, refreshCount } from "./client";

export interface Data<T> {
  value: T | null;
  error: RequestError | null;
  /** Whether `value` is left over from the previous path and the new path is slow to load. */
  isStale: boolean;
  /** The path that `value` was loaded from. */
  loadedPath: string | null;
  reload: () => void;
}

/** The delay before the loading state is shown, to avoid flicker. */
const LOADING_DELAY_MS = 300;

/**
 * Fetches `path` and polls it every `interval` milliseconds while the tab is visible. Pass `null`
 * to skip fetching.
 */
export function useData<T>(path: string | null, interval?: number): Data<T> {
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
  const inFlight = useRef<AbortController | null>(null);

  const load = useCallback(async () => {
    inFlight.current?.abort();
    inFlight.current = null;
    if (path === null) return setState({ path, value: null, error: null });

    const controller = new AbortController();
    inFlight.current = controller;
    const slowTimer = setTimeout(() => setSlow(true), LOADING_DELAY_MS);

    try {
      const value = await get<T>(path, controller.signal);
      if (!controller.signal.aborted) setState({ path, value, error: null });
    } catch (error) {
      if (controller.signal.aborted) return;

      // Status 0 means that there was no HTTP response.
      const reason = error instanceof RequestError ? error : new RequestError(0, String(error), "");
      // Keep showing the old value unless the object no longer exists.
      setState((old) => ({ path, value: reason.status === 404 ? null : old.value, error: reason }));
    } finally {
      clearTimeout(slowTimer);
      if (inFlight.current === controller) {
        inFlight.current = null;
        setSlow(false);
      }
    }
  }, [path]);

  // Use a layout effect so that the request is already in flight while the browser paints.
  useLayoutEffect(() => {
    load();
    return () => inFlight.current?.abort();
  }, [load, refreshCount.value]);

  // Skip the poll while a request is in flight. `load` aborts the previous request, so one that
  // takes longer than `interval` would never finish.
  const refresh = useCallback(() => inFlight.current === null && load(), [load]);
  useInterval(refresh, interval);

  return {
    value: state.value,
    error: state.error,
    isStale: isSlow && state.path !== path,
    loadedPath: state.path,
    reload: load,
  };
}

/** Calls `callback` periodically while the tab is visible, and when it becomes visible again. */
export function useInterval(callback: () => void, interval: number | undefined): void {
  useEffect(() => {
    if (!interval) return;
    const tick = () => document.visibilityState === "visible" && callback();
    const timer = setInterval(tick, interval);
    document.addEventListener("visibilitychange", tick);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", tick);
    };
  }, [callback, interval]);
}
