//! Signs certificates with a CA that any tool has created.

use std::time::SystemTime;

use rcgen::{CertificateParams, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SignatureAlgorithm, SigningKey};
use rustls::SignatureScheme;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::Signer;
use x509_cert::Certificate;
use x509_cert::der::asn1::{Any, BitString};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode as _, Encode as _, EncodePem as _};
use x509_cert::ext::pkix::{BasicConstraints, SubjectKeyIdentifier};

use crate::files::provider;
use crate::issue::IssueError;

/// The place of the issuer in the body of a certificate of version 3 (RFC 5280, section 4.1).
const ISSUER_FIELD: usize = 3;

/// A CA with its private key.
pub struct Authority {
    key: CaKey,
    certificate: Certificate,
    /// This CA and those above it, without the root. They follow each new certificate in its file.
    intermediates: Vec<Certificate>,
}

/// rustls reads keys in PKCS #1, SEC 1 and PKCS #8, and rcgen only the last.
struct CaKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public: Vec<u8>,
}

impl Authority {
    /// Finds the CA of a key among certificates. Both are in PEM format.
    ///
    /// # Errors
    /// [`IssueError::CaKey`], [`IssueError::OtherCa`] or [`IssueError::NoCa`].
    pub fn new(key: &str, certificates: &str) -> Result<Self, IssueError> {
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| IssueError::CaKey)?;
        let key = provider()
            .key_provider
            .load_private_key(key)
            .map_err(|_| IssueError::CaKey)?;
        let public = key.public_key().ok_or(IssueError::CaKey)?;
        let all = parse(certificates);
        let of_key = all.iter().filter(|each| {
            let found = each.tbs_certificate().subject_public_key_info().to_der();
            found.is_ok_and(|found| found == public.as_ref())
        });
        let certificate = of_key.max_by_key(|each| end(each)).ok_or(IssueError::OtherCa)?;
        let constraints = certificate
            .tbs_certificate()
            .get_extension::<BasicConstraints>()?;
        if !constraints.map_or(is_root(certificate), |(_, constraints)| constraints.ca) {
            return Err(IssueError::NoCa);
        }
        let algorithms = [
            (
                SignatureScheme::ECDSA_NISTP256_SHA256,
                &rcgen::PKCS_ECDSA_P256_SHA256,
            ),
            (
                SignatureScheme::ECDSA_NISTP384_SHA384,
                &rcgen::PKCS_ECDSA_P384_SHA384,
            ),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let (signer, algorithm) = algorithms
            .into_iter()
            .find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[scheme])?, algorithm)))
            .ok_or(IssueError::CaKey)?;
        let upwards = std::iter::successors(Some(certificate), |below| {
            all.iter()
                .find(|each| each.tbs_certificate().subject() == below.tbs_certificate().issuer())
        });
        let public = &certificate
            .tbs_certificate()
            .subject_public_key_info()
            .subject_public_key;
        Ok(Self {
            key: CaKey {
                signer,
                algorithm,
                public: public.raw_bytes().to_vec(),
            },
            certificate: certificate.clone(),
            // CAs can sign each other in a circle.
            intermediates: upwards
                .take(all.len())
                .take_while(|each| !is_root(each))
                .cloned()
                .collect(),
        })
    }

    /// When the CA expires.
    pub fn valid_until(&self) -> SystemTime {
        end(&self.certificate)
    }

    /// Returns the certificate of `key` and the intermediate CAs, in PEM format.
    pub(crate) fn sign(&self, mut params: CertificateParams, key: &KeyPair) -> Result<String, IssueError> {
        let ca = self.certificate.tbs_certificate();
        let mut issuer = CertificateParams::default();
        if let Some((_, id)) = ca.get_extension::<SubjectKeyIdentifier>()? {
            issuer.key_identifier_method = KeyIdMethod::PreSpecified(id.0.into_bytes().into());
            params.use_authority_key_identifier_extension = true;
        }
        let draft = params
            .signed_by(key, &Issuer::new(issuer, &self.key))
            .map_err(IssueError::Other)?;
        // The issuer must be the subject of the CA byte for byte, and rcgen cannot write all names.
        let draft = Certificate::from_der(draft.der())?;
        let mut fields = Vec::<Any>::from_der(&draft.tbs_certificate().to_der()?)?;
        fields[ISSUER_FIELD] = Any::encode_from(ca.subject())?;
        let signature = self.key.sign(&fields.to_der()?).map_err(IssueError::Other)?;
        let parts = vec![
            Any::encode_from(&fields)?,
            Any::encode_from(draft.signature_algorithm())?,
            Any::encode_from(&BitString::from_bytes(&signature)?)?,
        ];
        let certificate = Certificate::from_der(&parts.to_der()?)?;
        let chain = [&certificate].into_iter().chain(&self.intermediates);
        chain.map(|each| Ok(each.to_pem(LineEnding::LF)?)).collect()
    }
}

/// The certificates in a text in PEM format, without those that cannot be read.
pub(crate) fn parse(text: &str) -> Vec<Certificate> {
    let all = CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok);
    all.filter_map(|der| Certificate::from_der(&der).ok()).collect()
}

fn is_root(certificate: &Certificate) -> bool {
    certificate.tbs_certificate().subject() == certificate.tbs_certificate().issuer()
}

fn end(certificate: &Certificate) -> SystemTime {
    certificate
        .tbs_certificate()
        .validity()
        .not_after
        .to_system_time()
}

impl PublicKeyData for CaKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for CaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer
            .sign(message)
            .map_err(|_| rcgen::Error::RemoteKeyError)
    }
}
