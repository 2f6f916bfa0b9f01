package report

// impliesNormalizedUnit reports whether a is a row of an earlier version, which recorded no unit, with eps in normalized units.
func (a attackRow) impliesNormalizedUnit() bool { return a.Unit == "" && a.Attack == "course" }
