package layouts

import (
	"testing"

	"mp/data/datatest"
)

func TestMain(m *testing.M) { datatest.RunWithOwnCache(m) }
