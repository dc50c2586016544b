/** Rule bundles: rollout progress, diffs and rollback. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { can, missingPermission } from "../../api/session";
import type { RuleBundle, RuleBundleDiff } from "../../api/types";
import { Dialog } from "../../components/dialog";
import { Loader } from "../../components/states";
import { count, plural, sanitize, shortTime } from "../../format";
import { href, link } from "../../url";

/** The number of recent bundles to list by default. Older bundles still in use are also listed. */
const RECENT_MAX = 3;
/** The maximum number of diff lines to show. A pool's first bundle adds thousands. */
const DIFF_LINES_MAX = 2_000;
const STATE_CLASSES: Record<string, string> = {
  active: "good",
  superseded: "dim",
  rolled_back: "bad",
};
const DIFF_LINE_CLASSES: Record<string, string> = { "+": "good", "-": "bad", "@": "dim" };

export const isInUse = ({ state }: RuleBundle) => state !== "superseded" && state !== "rolled_back";

/** Lists recent and in-use rule bundles, newest first, with a button to show all. */
export function BundleTable({
  bundles,
  selected,
}: {
  bundles: RuleBundle[];
  selected: RuleBundle | undefined;
}) {
  const [isExpanded, setExpanded] = useState(false);
  const shown = bundles.filter(
    (bundle, index) => isExpanded || index < RECENT_MAX || isInUse(bundle),
  );

  return (
    <section class="bundles">
      <h2>
        Bundles <span class="dim">managed with tiercelctl rules push</span>{" "}
        {shown.length < bundles.length && (
          <button type="button" class="link" onClick={() => setExpanded(true)}>
            Show all {bundles.length}
          </button>
        )}
      </h2>
      <table>
        <thead>
          <tr>
            <th class="version">Bundle</th>
            <th class="pool">Pool</th>
            <th class="version">State</th>
            <th class="num alerts">Agents</th>
            <th class="last only-wide">Pushed</th>
            <th class="only-wide">Message</th>
          </tr>
        </thead>
        <tbody>
          {shown.map((bundle) => (
            <tr key={bundle.version} aria-selected={bundle === selected}>
              <td>
                <a href={href(link("/rules", { bundle: String(bundle.version) }))}>
                  Version {bundle.version}
                </a>
              </td>
              <td>{sanitize(bundle.selector || "default")}</td>
              <td class={STATE_CLASSES[bundle.state] ?? "warn"}>{bundle.state}</td>
              <td class={bundle.agents > 0 ? "num" : "num dim"}>{count(bundle.agents)}</td>
              <td class="quiet only-wide">{shortTime(bundle.at)}</td>
              <td class={`only-wide ${bundle.message ? "warn" : "dim"}`}>
                {sanitize(bundle.message || bundle.comment)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/** Shows a bundle's rollout status, per-agent failures and diff. */
export function BundleDetails({ bundle }: { bundle: RuleBundle }) {
  const { version, state, message, author, at, comment, selector, canary, failures } = bundle;
  const diff = useData<RuleBundleDiff>(`/v1/rule-bundles/${version}/diff`);

  return (
    <>
      <section>
        <h2 class="title">Version {version}</h2>
        <p class="quiet">
          Pushed by {sanitize(author)}, {shortTime(at)}
          {comment && `: ${sanitize(comment)}`}
          <br />
          Pool: {sanitize(selector || "default")}. Canary nodes: {sanitize(canary || "none")}.
        </p>
        <p>
          <b class={STATE_CLASSES[state] ?? "warn"}>{state}</b> {sanitize(message)}
        </p>
        {isInUse(bundle) && (
          <>
            {Object.entries(failures).map(([agent, reason]) => (
              <p key={agent} class="bad">
                {sanitize(`${agent}: ${reason}`)}
              </p>
            ))}
            <Rollback bundle={bundle} />
          </>
        )}
      </section>
      <section>
        <Loader data={diff}>{(value) => <Diff {...value} />}</Loader>
      </section>
    </>
  );
}

/** A button that rolls back a rule bundle after confirmation. */
function Rollback({ bundle: { version, agents } }: { bundle: RuleBundle }) {
  const [isOpen, setOpen] = useState(false);

  const rollBack = async () => {
    await change(
      `roll back version ${version}`,
      "POST",
      `/v1/rule-bundles/${version}/rollback`,
      {},
    );
    setOpen(false);
  };

  return (
    <div class="rollback">
      <button
        type="button"
        disabled={!can("manage_rules")}
        title={missingPermission("manage_rules")}
        onClick={() => setOpen(true)}
      >
        Roll back
      </button>
      {isOpen && (
        <Dialog
          title={`Roll back version ${version}?`}
          onClose={() => setOpen(false)}
          onSubmit={rollBack}
        >
          <p>
            {plural(agents, "agent")} will revert to the previous rules. To restore this version,
            push it again.
          </p>
          <div class="buttons">
            <button type="submit" class="main">
              Roll back
            </button>
            <button type="button" onClick={() => setOpen(false)}>
              Cancel
            </button>
          </div>
        </Dialog>
      )}
    </div>
  );
}

/** Renders a colored unified diff of the rule files. */
function Diff({ version, previous, diff }: RuleBundleDiff) {
  // A file's `---` and `+++` lines have the same name, so keep only the `+++` line.
  const lines = diff.split("\n").filter((line) => line && !line.startsWith("--- "));

  return (
    <>
      <h2>{previous ? `Changes since version ${previous}` : "Content"}</h2>
      <pre class="diff">
        {lines.slice(0, DIFF_LINES_MAX).map((line, index) =>
          line.startsWith("+++ ") ? (
            <b key={index}>{sanitize(line.slice("+++ ".length))}</b>
          ) : (
            <span key={index} class={DIFF_LINE_CLASSES[line.charAt(0)]}>
              {sanitize(line)}
            </span>
          ),
        )}
      </pre>
      {lines.length === 0 && <p class="dim">No changes.</p>}
      {lines.length > DIFF_LINES_MAX && (
        <p class="dim">
          Run <code>tiercelctl rules diff {version}</code> to see the full diff.
        </p>
      )}
    </>
  );
}
