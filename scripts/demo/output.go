package main

import (
	"bytes"
	"regexp"
	"strconv"
	"strings"
)

// These patterns only abridge what mp prints. No decision depends on them.
var (
	warningLine  = regexp.MustCompile(`^(\d\d:\d\d:\d\d  )?warning:`)
	recoveryLine = regexp.MustCompile(`^\d\d:\d\d:\d\d  .*(vanished|next step after|joined|is done)`)
	tableRow     = regexp.MustCompile(`^(runs|normal|robust)  `)
	stepLine     = regexp.MustCompile(`^ +(\d+)/(\d+) +(\d+)/(\d+) `)
	attackLine   = regexp.MustCompile(`^attack: (\d+) of (\d+),`)
)

func isRecoveryEvent(line string) bool { return recoveryLine.MatchString(line) }

func isTableRow(line string) bool { return tableRow.MatchString(line) }

// output receives a command's output. It keeps all lines, and shows the selected ones and the progress.
type output struct {
	screen *screen // nil: nothing is shown
	shown  func(line string) bool
	lines  []string // may be read after the command's exit

	isInWarning bool   // the last line was part of one
	pending     []byte // an incomplete line
}

func (o *output) Write(p []byte) (int, error) {
	o.pending = append(o.pending, p...)
	for {
		line, rest, isComplete := bytes.Cut(o.pending, []byte("\n"))
		if !isComplete {
			return len(p), nil
		}
		o.pending = rest
		o.lines = append(o.lines, string(line))
		if o.screen != nil {
			o.show(string(line))
		}
	}
}

func (o *output) show(line string) {
	isSelected := o.shown != nil && o.shown(line)
	continuesWarning := o.isInWarning && strings.HasPrefix(line, "  ") && !stepLine.MatchString(line)
	o.isInWarning = continuesWarning || warningLine.MatchString(line)
	if isSelected || o.isInWarning {
		o.screen.printOutput(line)
		return
	}

	if n := matchNumbers(stepLine, line); n != nil {
		epoch, epochs, step, steps := n[0], n[1], n[2], n[3]
		o.screen.drawProgress("training", (epoch-1)*steps+step, epochs*steps)
	}
	if n := matchNumbers(attackLine, line); n != nil {
		o.screen.drawProgress("attacking", n[0], n[1])
	}
}

// matchNumbers returns the groups of a pattern, which match digits, or nil.
func matchNumbers(pattern *regexp.Regexp, line string) (numbers []int) {
	groups := pattern.FindStringSubmatch(line)
	if groups == nil {
		return nil
	}
	for _, digits := range groups[1:] {
		n, _ := strconv.Atoi(digits)
		numbers = append(numbers, n)
	}
	return numbers
}
