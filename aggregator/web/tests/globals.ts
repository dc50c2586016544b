/** Stubs the browser globals that are missing in Node 20. */
Object.assign(globalThis, { localStorage: { getItem: () => null, setItem: () => undefined } });
Map.groupBy ??= <K, T>(items: Iterable<T>, getKey: (item: T, index: number) => K): Map<K, T[]> => {
  const groups = new Map<K, T[]>();
  for (const [index, item] of [...items].entries()) {
    const key = getKey(item, index);
    groups.set(key, [...(groups.get(key) ?? []), item]);
  }
  return groups;
};
