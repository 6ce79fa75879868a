//! Exports spans over OTLP. The export has its own tokio runtime, so a busy or blocked program
//! neither delays nor loses spans.

use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{BatchSpanProcessor, SdkTracerProvider};
use tokio::runtime::{Builder, Runtime};
use tracing::{Level, Metadata};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use crate::collector::{self, AnyError};
use crate::environment::Environment;
use crate::watched::Watched;
use crate::{Error, Options, settings};

/// How long to wait at shutdown for the remaining spans to be exported. It allows for a slow
/// collector without delaying the exit too much.
const FINISH_WITHIN: Duration = Duration::from_secs(5);
/// The prefix of the log targets of Berth's own crates. Only spans from those crates are exported.
/// Exporting the exporter's own HTTP/2 spans would cause an endless loop.
const BERTH_PREFIX: &str = "berth";

#[derive(Debug)]
pub(crate) struct Exporter {
    provider: SdkTracerProvider,
    runtime: Runtime,
}

// === impl Exporter ===

impl Exporter {
    /// Starts exporting spans to the endpoint in `options`, or else to the one in the `OTEL_*`
    /// variables. The collector does not have to be running yet.
    ///
    /// An invalid variable never stops the program, because it may have been set for other programs
    /// too. It adds a warning to `environment` instead.
    pub(crate) fn start(
        options: &Options,
        environment: &mut Environment,
    ) -> Result<Option<Self>, Error> {
        if environment.is_true(&["OTEL_SDK_DISABLED"]) {
            return Ok(None);
        }
        match &options.otlp_endpoint {
            Some(endpoint) if endpoint.is_empty() => Ok(None),
            Some(endpoint) => Self::build(options, environment, endpoint)
                .map(Some)
                .map_err(|source| Error::Endpoint {
                    endpoint: endpoint.clone(),
                    source,
                }),
            None => Ok(Self::from_environment(options, environment)),
        }
    }

    fn from_environment(options: &Options, environment: &mut Environment) -> Option<Self> {
        let endpoint = collector::configured_endpoint(environment)?;
        let built = Self::build(options, environment, &endpoint);
        if let Err(error) = &built {
            environment.warnings.push(format!(
                "trace export to {endpoint:?} is disabled: {error}; correct the OTEL_EXPORTER_OTLP_* variables"
            ));
        }
        built.ok()
    }

    fn build(
        options: &Options,
        environment: &mut Environment,
        endpoint: &str,
    ) -> Result<Self, AnyError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("berth-spans")
            .enable_all()
            .build()?;
        let connection = {
            let _inside = runtime.enter();
            collector::exporter(environment, endpoint, options.hosts_file.as_deref())?
        };
        let processor = BatchSpanProcessor::builder(Watched::new(connection))
            .with_batch_config(settings::batches(environment))
            .build();
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor)
            .with_sampler(settings::sampler(environment))
            .with_span_limits(settings::limits(environment))
            .with_resource(settings::resource(environment, options))
            .build();
        Ok(Self { provider, runtime })
    }

    pub(crate) fn layer<S>(&self, options: &Options) -> impl Layer<S> + use<S>
    where
        S: tracing::Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
    {
        let tracer = self.provider.tracer(options.service.clone());
        tracing_opentelemetry::layer()
            .with_tracer(tracer)
            .with_filter(filter_fn(should_export))
    }

    /// Exports the remaining spans, and shuts the exporter down. It does not wait for its runtime
    /// to stop, so it can be called from any thread.
    pub(crate) fn finish(self) -> Result<(), String> {
        let finished = self.provider.shutdown_with_timeout(FINISH_WITHIN);
        self.runtime.shutdown_background();
        finished.map_err(|error| error.to_string())
    }
}

/// Decides what is exported to the trace collector. Returns true for all spans of Berth's crates,
/// and for their events at level INFO or more severe.
///
/// This is independent of the log filter, and is used only if traces are exported.
fn should_export(metadata: &Metadata<'_>) -> bool {
    let is_wanted = metadata.is_span() || *metadata.level() <= Level::INFO;
    is_wanted && metadata.target().starts_with(BERTH_PREFIX)
}
