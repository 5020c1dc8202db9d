package main

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// guessedVersion asks for the version as kcl and kminion do.
func guessedVersion(s *suite) {
	client := must(kgo.NewClient(kgo.SeedBrokers(addresses(s.bootstrap)...)))
	defer client.Close()
	request := kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName, request.ClientSoftwareVersion = "suite", "1"
	response := must(request.RequestWith(asking(), client))
	equal("version", kversion.FromApiVersionsResponse(response).VersionGuess(), "v4.3")
}
