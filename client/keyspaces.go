package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/quorate-db/quorate/kv/api"
)

// The documents of keyspaces. A keyspace is a named prefix that is one shard and counts revisions.
type (
	Keyspace      = api.Keyspace
	KeyspaceUsage = api.KeyspaceUsage
	KeyspaceOrder = api.KeyspaceOrder
)

// keyspaceWait is how long a node may take to create a keyspace, beyond the client's timeout.
const keyspaceWait = 45 * time.Second

func keyspacePath(name string) string { return "/v1/keyspaces/" + url.PathEscape(name) }

// Keyspaces returns the keyspaces that the token may see, without their usage.
func (c *Client) Keyspaces(ctx context.Context) ([]Keyspace, error) {
	var out api.Keyspaces
	err := c.getJSON(ctx, "/v1/keyspaces", &out)
	return out.Keyspaces, err
}

// Keyspace returns one keyspace, with its usage if its shard responds. If there is none of that name,
// IsNotFound is true of the error.
func (c *Client) Keyspace(ctx context.Context, name string) (Keyspace, error) {
	var out Keyspace
	err := c.getJSON(ctx, keyspacePath(name), &out)
	return out, err
}

// SetKeyspace creates a keyspace, or changes the settings that the order names. It returns when that
// is done. The prefix of a new keyspace must have no keys.
func (c *Client) SetKeyspace(ctx context.Context, name string, order KeyspaceOrder) (Keyspace, error) {
	var out Keyspace
	body, err := json.Marshal(order)
	if err != nil {
		return out, fmt.Errorf("client: encode the keyspace: %w", err)
	}
	req := request{method: http.MethodPut, target: keyspacePath(name), body: body, contentType: "application/json",
		accept: "application/json", control: true, twice: true, wait: keyspaceWait}
	err = c.controlDo(ctx, &req, &out)
	return out, err
}

// DropKeyspace begins to delete a keyspace with all its keys and leases.
func (c *Client) DropKeyspace(ctx context.Context, name string) (Operation, error) {
	var o Operation
	err := c.control(ctx, http.MethodDelete, keyspacePath(name), false, &o)
	return o, err
}

// LoadedKey is a key with the revisions and the lease that it had in another keyspace.
type LoadedKey = api.LoadedKey

// LoadKeyspace writes up to kv.OpsMax keys to a keyspace in the stage "loading", all or none. It needs
// the role admin. The keyspace will open above the given revision, and above those of its keys.
func (c *Client) LoadKeyspace(ctx context.Context, name string, keys []LoadedKey, revision int64) error {
	req, err := post(keyspacePath(name)+"/load", false, api.Load{Keys: keys, Revision: revision})
	if err != nil {
		return err
	}
	req.control, req.twice = true, true
	return c.controlDo(ctx, &req, nil)
}
