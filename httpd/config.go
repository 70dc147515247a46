package httpd

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// configBodyMax bounds a body with settings, which are few.
const configBodyMax = 64 << 10

// configTries is how often a change without If-Match is tried if other clients change the settings
// meanwhile. This node may learn of their changes late, so it waits configPause between attempts.
const (
	configTries = 20
	configPause = 50 * time.Millisecond
)

func (x controlExchange) replyConfig(c *kv.ClusterConfig) error {
	x.w.Header()["Etag"] = []string{`"` + strconv.FormatUint(c.Revision, 10) + `"`}
	return x.reply(c)
}

func getConfig(x controlExchange) error {
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	c, err := admin.Config(x.ctx())
	if err != nil {
		return err
	}
	return x.replyConfig(&c)
}

// putConfig serves PUT /v1/config, which needs all settings.
func putConfig(x controlExchange) error { return changeConfig(x, true) }

// patchConfig serves PATCH /v1/config: missing settings stay as they are (RFC 7396; null has no
// meaning here).
func patchConfig(x controlExchange) error { return changeConfig(x, false) }

func changeConfig(x controlExchange, whole bool) error {
	if err := x.plain(); err != nil {
		return err
	}
	tags, err := parseTags("If-Match", x.r.Header["If-Match"], false)
	if err != nil {
		return err
	}
	body, err := x.configBody(whole)
	if err != nil {
		return err
	}
	var given kv.ClusterConfig
	seen, err := readConfig(body, &given)
	if err != nil {
		return err
	}
	if m := seen.missing(); whole && m != "" {
		return invalid("body: " + m + " missing; PATCH changes some settings and leaves the others")
	}
	if seen&fieldRevision != 0 {
		if tags.given && !tags.has(kv.Version(given.Revision)) {
			return invalid("revision: the body and If-Match do not agree")
		}
		tags = tagList{given: true, versions: []uint64{given.Revision}}
	}
	admin, err := x.admin()
	if err != nil {
		return err
	}
	c, err := x.setConfig(admin, body, tags)
	if err != nil {
		return err
	}
	return x.replyConfig(&c)
}

func (x controlExchange) configBody(whole bool) ([]byte, error) {
	mt, err := x.mediaType()
	if err != nil {
		return nil, err
	}
	if mt != "application/json" && (whole || mt != "application/merge-patch+json") {
		want := "application/json"
		if !whole {
			want += " or application/merge-patch+json"
		}
		return nil, refusal(codeUnsupportedMedia, "send Content-Type: "+want)
	}
	if err := x.plainBody(); err != nil {
		return nil, err
	}
	return x.readBody(configBodyMax)
}

// setConfig applies the body, which is valid, to the current settings. Without a condition, it
// starts again if another client changes them first.
func (x controlExchange) setConfig(admin Admin, body []byte, tags tagList) (kv.ClusterConfig, error) {
	conditional := tags.given && !tags.any
	for try := 1; ; try++ {
		now, err := admin.Config(x.ctx())
		if err != nil {
			return now, x.notBegun(err)
		}
		if conditional && !tags.has(kv.Version(now.Revision)) {
			return now, &kv.Error{Code: kv.CodeConditionFailed, Outcome: kv.OutcomeNotApplied, Version: kv.Version(now.Revision),
				Detail: "the settings have another revision"}
		}
		next := now
		if _, err := readConfig(body, &next); err != nil {
			return next, err
		}
		next.Revision = now.Revision
		if err := next.Validate(); err != nil {
			return next, invalid(err.Error())
		}
		next, err = admin.SetConfig(x.ctx(), next)
		if err == nil || conditional || kv.CodeOf(err) != kv.CodeConditionFailed || try == configTries {
			return next, err
		}
		pause := time.NewTimer(configPause)
		select {
		case <-pause.C:
		case <-x.ctx().Done():
			pause.Stop()
			return next, err
		}
	}
}

// notBegun marks the error of a read that precedes a change: nothing was changed.
func (x controlExchange) notBegun(err error) error {
	var e *kv.Error
	read := x.method == http.MethodGet || x.method == http.MethodHead
	if read || !errors.As(err, &e) || e.Outcome != kv.OutcomeNone {
		return err
	}
	changed := *e
	changed.Outcome = kv.OutcomeNotApplied
	return &changed
}
