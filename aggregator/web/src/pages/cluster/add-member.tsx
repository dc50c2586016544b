/** Registers a new member and shows the join instructions. */
import { useState } from "preact/hooks";
import { errorMessage, refreshCount, request } from "../../api/client";
import type { ClusterChange } from "../../api/types";
import { Dialog } from "../../components/dialog";
import { Secret } from "../../components/secret";

/** Each field's name, label and placeholder. */
const NEW_HOST_FIELDS = [["name", "DNS name or IP address", "aggregator-4.example.org"]];
const PRECONFIGURED_FIELDS = [
  ["name", "Certificate name", "aggregator-4"],
  ["raft", "Address for other members", "aggregator-4.example.org:5051"],
  ["ingest", "Address for agents", "aggregator-4.example.org:5050"],
];

/** Builds the request for a host that will be set up by `tiercel-aggregator join --server`. */
function newHostRequest(address: string) {
  // IPv6 addresses need brackets before a port, and their colons aren't allowed in member names.
  const host = address.includes(":") ? `[${address}]` : address;
  return {
    name: address.replaceAll(":", "-"),
    raft: `${host}:5051`,
    ingest: `${host}:5050`,
    needs_keys: true,
  };
}

/**
 * A two-step dialog that prompts for the new member's address, then shows the join instructions. A
 * preconfigured member doesn't need keys from the cluster.
 */
export function AddMember({ onClose }: { onClose: () => void }) {
  const [result, setResult] = useState<ClusterChange | null>(null);
  const [isPreconfigured, setPreconfigured] = useState(false);
  const [error, setError] = useState("");
  const fields = isPreconfigured ? PRECONFIGURED_FIELDS : NEW_HOST_FIELDS;

  const submit = async (data: FormData) => {
    const member = isPreconfigured
      ? Object.fromEntries(data)
      : newHostRequest(String(data.get("name")).trim());
    try {
      setResult(await request<ClusterChange>("POST", "/v1/cluster/members", member));

      // Refresh the page behind the dialog.
      refreshCount.value++;
    } catch (failure) {
      setError(errorMessage(failure));
    }
  };

  return (
    <Dialog title="Add member" onClose={onClose} onSubmit={submit}>
      {result &&
        (isPreconfigured ? <JoinToken result={result} /> : <JoinCommand result={result} />)}
      {!result && (
        <>
          {fields.map(([name, label, example]) => (
            <label key={name} class="field">
              <span>{label}</span>
              <input name={name} placeholder={example} spellcheck={false} required />
            </label>
          ))}
          <div class="field">
            <label class="choice-row">
              <input
                type="checkbox"
                checked={isPreconfigured}
                onChange={() => setPreconfigured(!isPreconfigured)}
              />{" "}
              The member already has a certificate and configuration
            </label>
          </div>
        </>
      )}
      {error && !result && (
        <p class="field bad" role="alert">
          {error}
        </p>
      )}
      <div class="buttons">
        {!result && (
          <button type="submit" class="main">
            Create join token
          </button>
        )}
        <button type="button" onClick={onClose}>
          {result ? "Close" : "Cancel"}
        </button>
      </div>
    </Dialog>
  );
}

function JoinCommand({ result }: { result: ClusterChange }) {
  const server = `${location.hostname}:${location.port || 443}`;
  return (
    <>
      <Secret
        label="This command is shown only once. Run it as root on the new host within 24 hours:"
        text={`echo ${result.token} | tiercel-aggregator join --server ${server}`}
      />
      <p class="field">
        Keep this command secret: it grants access to the cluster's keys. If you're connected
        through a proxy, replace <code>{server}</code> with a member's hostname and API port. The
        command works once and raises an alert.
      </p>
    </>
  );
}

function JoinToken({ result }: { result: ClusterChange }) {
  return (
    <>
      <Secret
        label="The join token is valid for 24 hours and shown only once:"
        text={result.token ?? ""}
      />
      <p class="field">
        Save the token to a file on the new member, set <code>cluster.join.token_file</code> in its
        aggregator.yaml, and start the member. Then run{" "}
        <code>tiercelctl cluster promote {result.member} --wait</code> to make it a voter.
      </p>
    </>
  );
}
