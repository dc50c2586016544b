/** Registers a new member and shows how it joins. */
import { useState } from "preact/hooks";
import { reasonOf, request, revision } from "../../api/client";
import type { ClusterChange } from "../../api/types";
import { Dialog } from "../../components/dialog";
import { Secret } from "../../components/secret";

/** The name, the label and an example of each field. */
const FIELDS_OF_NEW_HOST = [["name", "DNS name or IP address", "aggregator-4.example.org"]];
const FIELDS_OF_PREPARED_MEMBER = [
  ["name", "Name in its certificate", "aggregator-4"],
  ["raft", "Address for other members", "aggregator-4.example.org:5051"],
  ["ingest", "Address for agents", "aggregator-4.example.org:5050"],
];

/** Returns the request for a host that `tiercel-aggregator join --server` sets up, with its ports. */
function newHost(address: string) {
  // A name cannot have the colons of an IPv6 address, and an address with a port needs brackets.
  const host = address.includes(":") ? `[${address}]` : address;
  return {
    name: address.replaceAll(":", "-"),
    raft: `${host}:5051`,
    ingest: `${host}:5050`,
    needs_keys: true,
  };
}

/**
 * A dialog in two steps: it asks for the address of a new member, and then shows how the member joins.
 * `added` is the server's response, once there is one. A prepared member needs no keys from the cluster.
 */
export function AddMember({ onClose }: { onClose: () => void }) {
  const [added, setAdded] = useState<ClusterChange | null>(null);
  const [isPrepared, setPrepared] = useState(false);
  const [error, setError] = useState("");
  const fields = isPrepared ? FIELDS_OF_PREPARED_MEMBER : FIELDS_OF_NEW_HOST;

  const submit = async (data: FormData) => {
    const member = isPrepared ? Object.fromEntries(data) : newHost(String(data.get("name")).trim());
    try {
      setAdded(await request<ClusterChange>("POST", "/v1/cluster/members", member));

      // This makes the page behind the dialog load its data again.
      revision.value++;
    } catch (failure) {
      setError(reasonOf(failure));
    }
  };

  return (
    <Dialog title="Add member" onClose={onClose} onSubmit={submit}>
      {added && (isPrepared ? <JoinToken added={added} /> : <JoinCommand added={added} />)}
      {!added && (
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
                checked={isPrepared}
                onChange={() => setPrepared(!isPrepared)}
              />{" "}
              It already has a certificate and a configuration
            </label>
          </div>
        </>
      )}
      {error && !added && (
        <p class="field bad" role="alert">
          {error}
        </p>
      )}
      <div class="buttons">
        {!added && (
          <button type="submit" class="main">
            Create join token
          </button>
        )}
        <button type="button" onClick={onClose}>
          {added ? "Close" : "Cancel"}
        </button>
      </div>
    </Dialog>
  );
}

function JoinCommand({ added }: { added: ClusterChange }) {
  const server = `${location.hostname}:${location.port || 443}`;
  return (
    <>
      <Secret
        name="Run this as root on the new host within 24 h. It is shown only once:"
        text={`echo ${added.token} | tiercel-aggregator join --server ${server}`}
      />
      <p class="field">
        Keep the command secret, because it gives access to the keys of the cluster. If you reach
        this page through a proxy, replace <code>{server}</code> by the name and the API port of a
        member.
      </p>
    </>
  );
}

function JoinToken({ added }: { added: ClusterChange }) {
  return (
    <>
      <Secret
        name="The join token is valid for 24 h and shown only once:"
        text={added.token ?? ""}
      />
      <p class="field">
        Save it in a file on the new member, set <code>cluster.join.token_file</code> in its
        aggregator.yaml, and start the member. Then run{" "}
        <code>tiercelctl cluster promote {added.member} --wait</code> to make it a voter.
      </p>
    </>
  );
}
