package httpd

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/internal/history"
	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// getHot serves GET /v1/hot.
func getHot(x controlExchange) error {
	q, err := x.query.hotParams()
	if err != nil {
		return err
	}
	if err := x.plain(); err != nil {
		return err
	}
	report, missing, err := x.gate.Hot(x.ctx(), q, kv.Span{})
	if err != nil {
		return err
	}
	keyOf := func(e *load.Entry) api.HotKey {
		share := rounded(e.Of(q.By) / max(report.Total.Of(q.By), e.Of(q.By)))
		return api.HotKey{Key: string(e.Key), Truncated: e.Truncated, Shard: e.Shard, Share: share, HotRates: hotRatesOf(e.Rates)}
	}
	return x.reply(api.Hot{
		By: q.By, Window: kv.Duration(load.Window), Keys: api.List(report.Keys, keyOf), Prefixes: api.List(report.Prefixes, keyOf),
		Total: hotRatesOf(report.Total), Missing: api.List(missing, api.MissingNodeOf),
	})
}

// hotParams takes the parameters of a request for hot keys.
func (q *query) hotParams() (load.Query, error) {
	out := load.Query{By: kv.HotOperations, Limit: kv.HotDefault}
	encoded, err := q.encoded()
	if err != nil {
		return out, err
	}
	if out.Prefix, _, err = q.bytes("prefix", encoded); err != nil {
		return out, err
	}
	if v, ok := q.take("by"); ok {
		if out.By = kv.HotMeasure(v); !slices.Contains(kv.HotMeasures(), out.By) {
			return out, invalid(fmt.Sprintf("query: by: want one of %s", kv.HotMeasures()))
		}
	}
	if v, ok := q.take("limit"); ok {
		if out.Limit, err = strconv.Atoi(v); err != nil || out.Limit < 1 || out.Limit > kv.HotMax {
			return out, invalid("query: limit: want a number from 1 to " + strconv.Itoa(kv.HotMax))
		}
	}
	return out, nil
}

func hotRatesOf(r load.Rates) api.HotRates {
	return api.HotRates{
		ReadsPerSecond: rounded(r.Reads), WritesPerSecond: rounded(r.Writes),
		BytesPerSecond: rounded(r.Bytes), ConflictsPerSecond: rounded(r.Conflicts),
	}
}

// rounded keeps three decimals.
func rounded(f float64) float64 { return math.Round(f*1000) / 1000 }

// hotKeysWait bounds how long a list of problems waits for the names of hot keys.
const hotKeysWait = time.Second

// nameHotKeys adds the key to each problem about a hot key, if the caller may read all keys of its
// shard. Otherwise the busiest key that the caller sees need not be the one.
func (x controlExchange) nameHotKeys(problems []api.Problem) {
	if !slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Code == load.ProblemCode }) {
		return
	}
	ctx, cancel := context.WithTimeout(x.ctx(), hotKeysWait)
	defer cancel()
	shards, _ := x.s.opts.Cluster.Shards(ctx) // without them, the problems name no key
	for i := range problems {
		p := &problems[i]
		at := slices.IndexFunc(shards, func(s kv.ShardInfo) bool { return kv.ShardID(s.Descriptor.GetShard()) == p.Shard })
		if p.Code != load.ProblemCode || at < 0 || x.gate.MayRead(kv.ShardSpan(shards[at].Descriptor)) != nil {
			continue
		}
		q := load.Query{By: load.MeasureOf(p.Command), Limit: 1}
		if report, _, _ := x.gate.Hot(ctx, q, kv.ShardSpan(shards[at].Descriptor)); len(report.Keys) > 0 && !report.Keys[0].Truncated {
			p.Key = string(report.Keys[0].Key)
		}
	}
}

// getHistory serves GET /v1/history.
func getHistory(x controlExchange) error {
	since, err := x.queryTime("since")
	if err != nil {
		return err
	}
	if err := x.plain(); err != nil {
		return err
	}
	points, missing, err := x.gate.History(since.UnixMilli())
	if err != nil {
		return err
	}
	return x.reply(api.History{
		Step: kv.Duration(history.Step), Points: api.List(points, historyPointOf), Missing: api.List(missing, api.MissingNodeOf),
	})
}

func historyPointOf(p *history.Point) api.HistoryPoint {
	ms := func(share float64) float64 { return rounded(p.Quantile(share).Seconds() * 1000) }
	return api.HistoryPoint{
		Time: api.Time{Time: time.UnixMilli(p.TimeMs)}, Nodes: p.Nodes,
		ReadsPerSecond: rounded(p.Reads), WritesPerSecond: rounded(p.Writes),
		RefusedPerSecond: rounded(p.Refused), FailedPerSecond: rounded(p.Failed),
		P50Ms: ms(0.5), P99Ms: ms(0.99), DiskBytes: p.DiskUsed, DiskFree: p.DiskFree,
	}
}
