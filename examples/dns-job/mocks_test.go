package main

import (
	"encoding/json"
	"encoding/xml"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// This file has mocks of the providers' APIs. They refuse wrong credentials, unknown zones, duplicate and unquoted values,
// short TTLs, and changes beyond a rate limit.

type object = map[string]any

func writeJSON(w http.ResponseWriter, status int, body object) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

func quoted(value string) bool {
	return len(value) > 2 && value[0] == '"' && value[len(value)-1] == '"'
}

func (a *api) remove(value string) {
	a.values = slices.DeleteFunc(a.values, func(v string) bool { return v == value })
}

func cloudflareAPI(a *api) http.Handler {
	const zone, records = "api.cloudflare.com/client/v4/zones", "api.cloudflare.com/client/v4/zones/z1/dns_records"
	name := strings.TrimSuffix(challenge, ".")
	fail := func(w http.ResponseWriter, status, code int, message string) {
		writeJSON(w, status, object{"success": false, "errors": []object{{"code": code, "message": message}}})
	}
	succeed := func(w http.ResponseWriter, result any) {
		writeJSON(w, http.StatusOK, object{"success": true, "result": result, "result_info": object{"page": 1, "per_page": 100}})
	}
	record := func(value string) object {
		return object{"id": strings.Trim(value, `"`), "type": "TXT", "name": name, "content": value, "ttl": 60}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+zone, func(w http.ResponseWriter, r *http.Request) {
		zones := []object{}
		if strings.TrimSuffix(r.FormValue("name"), ".") == "example.com" {
			zones = append(zones, object{"id": "z1", "name": "example.com"})
		}
		succeed(w, zones)
	})
	mux.HandleFunc("GET "+records, func(w http.ResponseWriter, r *http.Request) {
		list := []object{}
		for _, v := range a.values {
			if strings.Contains(v, r.FormValue("content.contains")) && strings.HasPrefix(challenge, r.FormValue("name")) {
				list = append(list, record(v))
			}
		}
		succeed(w, list)
	})
	mux.HandleFunc("POST "+records, func(w http.ResponseWriter, r *http.Request) {
		var in struct {
			Type, Name, Content string
			TTL                 int
		}
		switch err := json.NewDecoder(r.Body).Decode(&in); {
		case err != nil || in.Type != "TXT" || in.Name != name && in.Name+".example.com" != name || !quoted(in.Content) || in.TTL != 1 && in.TTL < 60:
			fail(w, http.StatusBadRequest, 1004, "DNS Validation Error")
		case slices.Contains(a.values, in.Content):
			fail(w, http.StatusBadRequest, 81058, "An identical record already exists.")
		default:
			a.values = append(a.values, in.Content)
			succeed(w, record(in.Content))
		}
	})
	mux.HandleFunc("DELETE "+records+"/{id}", func(w http.ResponseWriter, r *http.Request) {
		a.remove(`"` + r.PathValue("id") + `"`)
		succeed(w, object{"id": r.PathValue("id")})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch changes := r.Method != http.MethodGet; {
		case r.Header.Get("Authorization") != "Bearer token" || changes && a.readOnly:
			fail(w, http.StatusForbidden, 10000, "Authentication error")
		case changes && a.throttle():
			fail(w, http.StatusTooManyRequests, 971, "Please wait and consider throttling your request speed")
		default:
			mux.ServeHTTP(w, r)
		}
	})
}

func hetznerAPI(a *api) http.Handler {
	fail := func(w http.ResponseWriter, status int, code string) {
		writeJSON(w, status, object{"error": object{"code": code, "message": "refused"}})
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fail(w, http.StatusNotFound, "not_found") })
	mux.HandleFunc("GET api.hetzner.cloud/v1/zones/example.com", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, object{"zone": object{"id": 1, "name": "example.com", "ttl": 3600}})
	})
	mux.HandleFunc("GET api.hetzner.cloud/v1/zones/1/rrsets", func(w http.ResponseWriter, _ *http.Request) {
		var records []object
		for _, v := range a.values {
			records = append(records, object{"value": v})
		}
		writeJSON(w, http.StatusOK, object{"rrsets": []object{{"name": "_acme-challenge.shop", "type": "TXT", "ttl": 60, "records": records}}})
	})
	mux.HandleFunc("POST api.hetzner.cloud/v1/zones/example.com/rrsets/_acme-challenge.shop/TXT/actions/{action}", func(w http.ResponseWriter, r *http.Request) {
		var in struct {
			Records []struct{ Value string }
			TTL     *int
		}
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil || len(in.Records) != 1 || !quoted(in.Records[0].Value) || in.TTL != nil && *in.TTL < 60 {
			fail(w, http.StatusUnprocessableEntity, "invalid_input")
			return
		}
		switch value := in.Records[0].Value; {
		case r.PathValue("action") == "remove_records":
			a.remove(value)
		case r.PathValue("action") == "add_records" && !slices.Contains(a.values, value):
			a.values = append(a.values, value)
		default:
			fail(w, http.StatusUnprocessableEntity, "invalid_input")
			return
		}
		writeJSON(w, http.StatusCreated, object{"action": object{"id": 1, "status": "success"}})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch changes := r.Method != http.MethodGet; {
		case r.Header.Get("Authorization") != "Bearer token":
			fail(w, http.StatusUnauthorized, "unauthorized")
		case changes && a.readOnly:
			fail(w, http.StatusForbidden, "token_readonly")
		case changes && a.throttle():
			fail(w, http.StatusTooManyRequests, "rate_limit_exceeded")
		default:
			mux.ServeHTTP(w, r)
		}
	})
}

// route53API changes a record only as a whole set.
func route53API(a *api) http.Handler {
	const change = "<ChangeInfo><Id>/change/C1</Id><Status>%s</Status><SubmittedAt>2030-01-01T00:00:00Z</SubmittedAt></ChangeInfo>"
	fail := func(w http.ResponseWriter, status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<ErrorResponse><Error><Type>Sender</Type><Code>%s</Code><Message>refused</Message></Error></ErrorResponse>", code)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /2013-04-01/hostedzonesbyname", func(w http.ResponseWriter, _ *http.Request) { // it lists the next zone too
		fmt.Fprint(w, "<ListHostedZonesByNameResponse><HostedZones><HostedZone><Id>/hostedzone/Z1</Id><Name>example.com.</Name></HostedZone>",
			"</HostedZones></ListHostedZonesByNameResponse>")
	})
	mux.HandleFunc("GET /2013-04-01/change/C1", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "<GetChangeResponse>"+change+"</GetChangeResponse>", "INSYNC")
	})
	mux.HandleFunc("GET /2013-04-01/hostedzone/Z1/rrset", func(w http.ResponseWriter, _ *http.Request) {
		set := ""
		if len(a.values) > 0 {
			set = "<ResourceRecordSet><Name>" + challenge + "</Name><Type>TXT</Type><TTL>60</TTL><ResourceRecords><ResourceRecord><Value>" +
				strings.Join(a.values, "</Value></ResourceRecord><ResourceRecord><Value>") + "</Value></ResourceRecord></ResourceRecords></ResourceRecordSet>"
		}
		fmt.Fprint(w, "<ListResourceRecordSetsResponse><ResourceRecordSets>", set, "</ResourceRecordSets></ListResourceRecordSetsResponse>")
	})
	mux.HandleFunc("POST /2013-04-01/hostedzone/Z1/rrset", func(w http.ResponseWriter, r *http.Request) {
		var in struct {
			Action string   `xml:"ChangeBatch>Changes>Change>Action"`
			Name   string   `xml:"ChangeBatch>Changes>Change>ResourceRecordSet>Name"`
			Values []string `xml:"ChangeBatch>Changes>Change>ResourceRecordSet>ResourceRecords>ResourceRecord>Value"`
		}
		valid := xml.NewDecoder(r.Body).Decode(&in) == nil && in.Name == challenge && len(in.Values) > 0 &&
			len(slices.Compact(slices.Sorted(slices.Values(in.Values)))) == len(in.Values) &&
			!slices.ContainsFunc(in.Values, func(v string) bool { return !quoted(v) })
		switch {
		case valid && (in.Action == "UPSERT" || in.Action == "CREATE" && len(a.values) == 0):
			a.values = in.Values
		case valid && in.Action == "DELETE" && slices.Equal(in.Values, a.values):
			a.values = nil
		default:
			fail(w, http.StatusBadRequest, "InvalidChangeBatch")
			return
		}
		fmt.Fprintf(w, "<ChangeResourceRecordSetsResponse>"+change+"</ChangeResourceRecordSetsResponse>", "PENDING")
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch auth, changes := r.Header.Get("Authorization"), r.Method != http.MethodGet; {
		case !strings.Contains(auth, "Credential=KEYID/") || !strings.Contains(auth, "/us-east-1/route53/"):
			fail(w, http.StatusForbidden, "InvalidClientTokenId")
		case changes && a.readOnly:
			fail(w, http.StatusForbidden, "AccessDenied")
		case changes && a.throttle():
			fail(w, http.StatusBadRequest, "Throttling")
		default:
			mux.ServeHTTP(w, r)
		}
	})
}
