package auth

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
)

// initialTokens are the tokens that an operator may provide for a new cluster, each in the file
// NAME.token. The root token is the last, because its creation ends the bootstrap.
var initialTokens = []kv.TokenOrder{
	{Name: "backup", Grants: []kv.Grant{{Role: kv.RoleReader}}},
	{Name: "metrics", Grants: []kv.Grant{{Role: kv.RoleReader, Deny: true}}},
	{Name: "root", Grants: []kv.Grant{{Role: kv.RoleAdmin}}, Bootstrap: true},
}

// ReadInitialTokens returns the orders for the tokens in a directory. Only root.token is required.
func ReadInitialTokens(dir string) ([]kv.TokenOrder, error) {
	var orders []kv.TokenOrder
	seen := map[string]bool{}
	for _, order := range initialTokens {
		path := filepath.Join(dir, order.Name+".token")
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) && !order.Bootstrap {
			continue
		}
		if err != nil {
			return nil, err
		}
		var ok bool
		if order.ID, order.Hash, ok = access.Parse(strings.TrimSpace(string(text))); !ok {
			return nil, fmt.Errorf("%s: want qrt_, 16 hexadecimal digits, _ and 32 random bytes in base64url without padding", path)
		}
		if seen[order.ID] {
			return nil, fmt.Errorf("%s: another file has a token with the id %s", path, order.ID)
		}
		seen[order.ID] = true
		orders = append(orders, order)
	}
	return orders, nil
}

// createInitial creates the operator's tokens. It may be repeated: the cluster accepts the same order
// again.
func (b *bootstrap) createInitial(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bootstrapTime)
	defer cancel()
	for _, order := range b.initial {
		if _, err := b.create(ctx, order); err != nil {
			return fmt.Errorf("create the token %s: %w", order.Name, err)
		}
	}
	return nil
}
