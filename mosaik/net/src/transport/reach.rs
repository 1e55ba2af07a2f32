//! How an endpoint is reached from outside its local network: relays, external addresses, and ports that routers forward.

use std::{borrow::Cow, collections::BTreeSet, fmt, net::SocketAddr};

use ::iroh::{
    RelayMode, RelayUrl, TransportAddr,
    address_lookup::{AddrFilter, DnsAddressLookup, PkarrPublisher, PkarrResolver},
    dns::DnsResolver,
    endpoint::{Builder, Endpoint, PortmapperConfig, default_relay_mode, presets},
    tls::CaTlsConfig,
};
use mosaik_base::{error_text::ErrorText, id::PeerAddr, rt};
use tokio_rustls::rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

/// How an endpoint is reached from outside its local network. Default: not at all.
#[derive(Clone, Default)]
pub struct Reach {
    /// Whether to use DNS address lookup, router port mapping and, unless `relays` is set, the
    /// public relays.
    pub outside: bool,
    /// Relays to use instead of the public relays. An empty list disables relays.
    pub relays: Option<Vec<RelayUrl>>,
    /// The authorities that may sign a relay's certificate, besides the usual ones.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The HTTP proxy through which relays are reached.
    pub proxy: Option<RelayUrl>,
    /// Addresses that belong to no local interface, such as a container's published port.
    pub external: BTreeSet<SocketAddr>,
}

impl fmt::Debug for Reach {
    /// Omits the proxy, whose URL may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reach")
            .field("outside", &self.outside)
            .field("relays", &self.relays)
            .field("external", &self.external)
            .finish_non_exhaustive()
    }
}

impl Reach {
    pub(super) fn has_relays(&self) -> bool {
        (self.relays.as_ref()).map_or(self.outside, |relays| !relays.is_empty())
    }

    /// Options of an endpoint that is bound to `bind`, or to all interfaces if that is empty.
    pub(super) async fn builder(&self, bind: &[SocketAddr]) -> Builder {
        let mut builder = if self.outside {
            let publisher = PkarrPublisher::n0_dns().addr_filter(published(self.external.clone()));
            // The preset's own publisher leaves external addresses out.
            Endpoint::builder(presets::N0)
                .clear_address_lookup()
                .address_lookup(publisher)
                .address_lookup(PkarrResolver::n0_dns())
                .address_lookup(DnsAddressLookup::n0_dns())
        } else {
            Endpoint::builder(presets::Minimal)
                .clear_address_lookup()
                .dns_resolver(local_resolver())
        };
        let authorities = CaTlsConfig::embedded().with_extra_roots(self.authorities().await);
        builder = builder
            .crypto_provider(super::crypto::endpoint_provider())
            .relay_mode(self.relay_mode())
            .ca_tls_config(authorities);
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy_url(proxy.clone().into());
        }
        for addr in &self.external {
            builder = builder.external_addr(*addr);
        }
        builder.portmapper_config(self.port_mapping(bind))
    }

    pub(super) fn relay_mode(&self) -> RelayMode {
        match &self.relays {
            _ if !self.has_relays() => RelayMode::Disabled,
            Some(relays) => RelayMode::custom(relays.iter().cloned()),
            None => default_relay_mode(),
        }
    }

    /// The given authorities, and those of the operating system if a given relay or the proxy uses TLS.
    async fn authorities(&self) -> Vec<CertificateDer<'static>> {
        let mut given = self.relays.iter().flatten().chain(&self.proxy);
        let mut authorities = self.authorities.clone();
        if given.any(|url| url.scheme() == "https") {
            let system = rt::blocking(rustls_native_certs::load_native_certs).await;
            for error in system.errors {
                tracing::debug!(%error, "failed to load a root certificate of the operating system");
            }
            authorities.extend(system.certs);
        }
        authorities
    }

    /// Configures router port mapping. Mapping is useless for loopback sockets, and an empty relay
    /// list disables all NAT traversal.
    fn port_mapping(&self, bind: &[SocketAddr]) -> PortmapperConfig {
        let is_local = !bind.is_empty() && bind.iter().all(|addr| addr.ip().is_loopback());
        let has_relays = self.relays.as_ref().is_none_or(|relays| !relays.is_empty());
        if self.outside && has_relays && !is_local {
            PortmapperConfig::default()
        } else {
            PortmapperConfig::Disabled
        }
    }

    /// Whether peers are dialed through this relay. Without public services, only the relays that were given are used.
    pub(super) fn uses(&self, relay: &RelayUrl) -> bool {
        match &self.relays {
            None => self.outside,
            Some(relays) if self.outside => !relays.is_empty(),
            Some(relays) => relays.contains(relay),
        }
    }

    /// The relays of a peer through which it is dialed.
    pub(super) fn relays_of(&self, addr: &PeerAddr) -> impl Iterator<Item = RelayUrl> {
        let relays = addr.relays.iter().filter_map(|url| url.parse().ok());
        relays.filter(move |relay| self.uses(relay))
    }
}

/// Uses only the system's DNS servers. By default, iroh falls back to public servers.
fn local_resolver() -> DnsResolver {
    let resolver = DnsResolver::builder().with_system_defaults();
    resolver.disable_fallback().build()
}

/// Publishes only the relay and the external addresses, because the DNS record is public.
fn published(external: BTreeSet<SocketAddr>) -> AddrFilter {
    AddrFilter::new(move |addrs| {
        let is_published = |addr: &&TransportAddr| match addr {
            TransportAddr::Ip(ip) => external.contains(ip),
            other => other.is_relay(),
        };
        Cow::Owned(addrs.iter().filter(is_published).cloned().collect())
    })
}

/// Parses one or more certificates in PEM.
///
/// # Errors
/// Returns the reason if there is no certificate, or if one is damaged.
pub fn parse_authorities(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, ErrorText> {
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = certificates.map_err(ErrorText::of)?;
    for certificate in &certificates {
        let added = RootCertStore::empty().add(certificate.clone());
        added.map_err(ErrorText::of)?;
    }
    match certificates.is_empty() {
        true => Err("it holds no certificate".into()),
        false => Ok(certificates),
    }
}

/// Parses a relay URL. Commas are rejected, because they separate the addresses of a peer.
pub fn parse_relay(text: &str) -> Option<RelayUrl> {
    let url: RelayUrl = text.parse().ok()?;
    let is_relay = matches!(url.scheme(), "http" | "https") && !url.as_str().contains(',');
    is_relay.then_some(url)
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::SecretKey;

    use super::*;

    fn relays(urls: &[&str]) -> Option<Vec<RelayUrl>> {
        Some(urls.iter().map(|url| parse_relay(url).unwrap()).collect())
    }

    #[test]
    fn parse_relay_accepts_only_http_urls() {
        for (text, url) in [
            ("https://relay.example", "https://relay.example/"),
            ("http://10.0.0.7:3340/", "http://10.0.0.7:3340/"),
            (" https://[2001:db8::1]:444\n", "https://[2001:db8::1]:444/"),
        ] {
            let relay = parse_relay(text).map(|relay| relay.to_string());
            assert_eq!(relay.as_deref(), Some(url));
        }
        for text in [
            "",
            "relay.example",
            "relay.example:443",
            "10.0.0.7:3340",
            "https://",
            "https://relay example",
            "ftp://relay.example",
            "https://one.example,https://two.example",
        ] {
            assert_eq!(parse_relay(text), None, "{text}");
        }
    }

    #[test]
    fn offline_dial_uses_only_configured_relays() {
        let check = |outside: bool, given: Option<Vec<RelayUrl>>, expected: &[&str]| {
            let reach = Reach {
                outside,
                relays: given,
                ..Reach::default()
            };
            let mut addr = PeerAddr::new(SecretKey::generate().peer());
            addr.relays = ["https://one.example/", "https://two.example/", "nonsense"]
                .map(String::from)
                .into();
            let found: Vec<_> = reach.relays_of(&addr).map(|r| r.to_string()).collect();
            assert_eq!(found, expected, "{reach:?}");
        };
        let one = "https://one.example/";
        let two = "https://two.example/";
        check(true, None, &[one, two]);
        check(true, relays(&[one]), &[one, two]);
        check(true, relays(&[]), &[]);
        check(false, None, &[]);
        check(false, relays(&[two]), &[two]);
        check(false, relays(&[]), &[]);
    }

    #[test]
    fn dns_publishes_only_relay_and_external_addrs() {
        let ip = |text: &str| TransportAddr::Ip(text.parse().unwrap());
        let relay = TransportAddr::Relay(parse_relay("https://relay.example").unwrap());
        let external = ip("203.0.113.7:4000");
        let local = ip("10.0.0.1:4000");
        let filter = published(BTreeSet::from(["203.0.113.7:4000".parse().unwrap()]));
        let all = vec![local, relay.clone(), external.clone()];
        assert_eq!(*filter.apply(&all), [relay, external]);
    }

    #[test]
    fn port_mapping_is_off_offline_or_on_loopback() {
        let is_on = |outside: bool, bind: &[&str]| {
            let bind: Vec<_> = bind.iter().map(|addr| addr.parse().unwrap()).collect();
            let reach = Reach {
                outside,
                ..Reach::default()
            };
            !matches!(reach.port_mapping(&bind), PortmapperConfig::Disabled)
        };
        assert!(is_on(true, &[]) && is_on(true, &["127.0.0.1:1", "0.0.0.0:1"]));
        assert!(!is_on(true, &["127.0.0.1:1", "[::1]:1"]));
        assert!(!is_on(false, &[]) && !is_on(false, &["0.0.0.0:1"]));
    }
}
