//go:build blackbox

package blackbox

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/test/harness"
)

// TestBankSurvives kills and pauses nodes, which coordinate transactions over several shards and
// decide them, while money is transferred. Nothing is lost, and no account stays locked.
func TestBankSurvives(t *testing.T) {
	t.Parallel()
	random, seed := seeded(t)
	c := harness.Start(t, harness.Shape{})
	b := openBank(t, c, seed)
	for round := range sample.Size(t, 6) {
		b.goOn(t, 50)
		layout := c.Layout(t)
		victim := victim(random, &layout, round/2)
		if round%2 == 0 {
			if err := c.Kill(victim); err != nil {
				t.Fatal(err)
			}
			b.goOn(t, 50)
			if err := c.Start(victim); err != nil {
				t.Fatal(err)
			}
		} else {
			c.Pause(t, victim)
			awaitTakeover(t, c, victim)
			c.Resume(t, victim)
		}
		checkBank(t, valuesAt(t, c.Admin(), 0))
		c.WaitReady(t)
	}
	b.close()
	// Each account can be written at once: a lock that was left would be in the way.
	for i := range accounts {
		if _, err := c.Admin().Add(t.Context(), account(i), 0, client.AddOptions{}); err != nil {
			t.Errorf("%s: %v", account(i), err)
		}
	}
	checkBank(t, valuesAt(t, c.Admin(), 0))
}

// awaitTakeover waits until each account can be written while a node is paused. The other nodes then
// lead its shards, and have resolved its transactions.
func awaitTakeover(t *testing.T, c *harness.Cluster, paused int) {
	t.Helper()
	others := slices.DeleteFunc(c.RunningNodes(), func(node int) bool { return node == paused })
	for i := range accounts {
		txn := fmt.Sprintf(`{"then":[{"op":"add","key":%q,"delta":0}]}`, account(i))
		harness.Eventually(t, "a write to "+account(i), func(ctx context.Context) error {
			a, err := harness.Do(ctx, http.MethodPost, c.Endpoint(others[0])+"/v1/txn", txn, 5*time.Second)
			if err == nil && a.Status != http.StatusOK {
				err = fmt.Errorf("%d %s", a.Status, a.Body)
			}
			return err
		})
	}
}

const (
	accounts = 60 // one for each letter and digit with which keys begin, about
	deposit  = 1000
	tellers  = 8
)

// bank has accounts in all shards. Its tellers transfer money without pause.
type bank struct {
	transfers atomic.Int64
	cancel    context.CancelFunc
	wg        sync.WaitGroup
}

func account(i int) string {
	return string("0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"[i]) + "/account"
}

func openBank(t *testing.T, c *harness.Cluster, seed uint64) *bank {
	t.Helper()
	for i := range accounts {
		if _, err := c.Admin().Put(t.Context(), account(i), []byte(strconv.Itoa(deposit)), client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	b := &bank{cancel: cancel}
	for teller := range tellers {
		b.wg.Go(func() {
			for random := rand.New(rand.NewPCG(seed, uint64(teller))); ctx.Err() == nil; {
				b.transfer(ctx, c.Admin(), random)
			}
		})
	}
	t.Cleanup(b.close)
	return b
}

// transfer moves an amount between two accounts, if the first has it. It may fail while nodes are
// killed; then it was applied as a whole or not at all.
func (b *bank) transfer(ctx context.Context, c *client.Client, random *rand.Rand) {
	pair, amount := random.Perm(accounts)[:2], 1+random.Int64N(100)
	from, to := account(pair[0]), account(pair[1])
	_, err := c.Txn(ctx, client.Txn{
		If:   []client.Guard{client.IfAtLeast(from, amount)},
		Then: []client.Op{client.AddOp(from, -amount), client.AddOp(to, amount)},
	})
	if err == nil {
		b.transfers.Add(1)
	}
}

// goOn waits for n more transfers.
func (b *bank) goOn(t *testing.T, n int64) {
	t.Helper()
	goal := b.transfers.Load() + n
	harness.Eventually(t, "transfers", func(context.Context) error {
		if done := b.transfers.Load(); done < goal {
			return fmt.Errorf("%d to go", goal-done)
		}
		return nil
	})
}

func (b *bank) close() {
	b.cancel()
	b.wg.Wait()
}

// checkBank checks that no money was lost.
func checkBank(t *testing.T, balances map[string]string) {
	t.Helper()
	sum := 0
	for _, value := range balances {
		n, err := strconv.Atoi(value)
		if err != nil {
			t.Fatal(err)
		}
		sum += n
	}
	if sum != accounts*deposit {
		t.Errorf("the accounts hold %d, not %d: %v", sum, accounts*deposit, balances)
	}
}
