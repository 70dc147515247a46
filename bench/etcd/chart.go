package main

import (
	"fmt"
	"html"
	"strings"
)

// The sizes of a chart, in pixels.
const (
	chartWidth = 760
	chartName  = 250 // left of the bars
	chartBar   = 14
	chartGap   = 12
)

var chartColours = []string{"#2563eb", "#93b4f5", "#9a5b13", "#d9b48a", "#a3a3a3"}

// chart draws the rates of all loads as bars. Each load has its own scale, because rates of
// different loads cannot be compared.
func (r *results) chart() string {
	var b strings.Builder
	y := chartGap
	for i, s := range r.systems {
		x := chartName + i*(chartWidth-chartName)/len(r.systems)
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="10" height="10" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n",
			x, y, chartColours[i%len(chartColours)], x+14, y+9, html.EscapeString(s))
	}
	y += chartBar + chartGap
	for _, l := range r.loads {
		if r.byLoad[l.name] == nil {
			continue
		}
		most := 1.0
		for _, s := range r.systems {
			most = max(most, r.rate(s, l.name))
		}
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", chartName-10, y+chartBar*len(r.systems)/2+4, html.EscapeString(l.name))
		for i, s := range r.systems {
			rate := r.rate(s, l.name)
			if rate == 0 { // not measured
				y += chartBar
				continue
			}
			width := int(rate / most * (chartWidth - chartName - 60))
			fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/><text x="%d" y="%d">%.0f</text>`+"\n",
				chartName, y, width, chartBar-2, chartColours[i%len(chartColours)], chartName+width+6, y+chartBar-4, rate)
			y += chartBar
		}
		y += chartGap
	}
	return svg("Operations per second", y, b.String())
}

// svg returns a chart of a height with a title.
func svg(title string, height int, body string) string {
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="11" fill="#333">
<title>%s</title><rect width="100%%" height="100%%" fill="#fff"/>
%s</svg>
`, chartWidth, height, title, body)
}

func (r *results) rate(system, load string) float64 {
	return r.median(system, load, func(f figure) float64 { return f.opsPerSecond })
}
