/** Node has a `localStorage` only if it's given a file to keep it in. */
Object.assign(globalThis, { localStorage: { getItem: () => null, setItem: () => undefined } });
