package main

import (
	"fmt"
	"os"
	"strings"
	"time"
	_ "time/tzdata" // the image has no files but this binary
)

// checkTimeZone returns an error if TZ names a zone that Go does not know. Go then uses UTC without
// a word, and a time on the command line would mean another moment.
func checkTimeZone() error {
	zone := strings.TrimPrefix(os.Getenv("TZ"), ":")
	if time.Local.String() != "UTC" || zone == "" || zone == "UTC" || zone == "UTC0" {
		return nil
	}
	return fmt.Errorf("unknown time zone in TZ=%s: use a name such as Europe/Berlin, or a time with an offset such as 2026-12-23T12:00:00+01:00", zone)
}
