//! `cargo xtask images`: builds the container images without a container engine.
//!
//! An image contains one static program, as in the `Dockerfile`, so this only builds it and writes the metadata, in
//! archives that `docker`, `podman`, `ctr` and `kind` load.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::oci::{Archive, empty_folder, sha256, tar};
use crate::programs::{self, Architecture};
use crate::shell::{TaskResult, command, output, run, target};

/// An image; the `Dockerfile` says the same, and has the reasons.
struct Image {
    /// Also its program's.
    name: &'static str,
    /// Its user and group.
    user: &'static str,
    /// Variables for the program.
    environment: &'static [&'static str],
    /// The folder of its data, which belongs to its user.
    data: Option<&'static str>,
    port: Option<&'static str>,
}

const IMAGES: [Image; 3] = [
    Image {
        name: "ringfort",
        user: "65532:65532",
        environment: &["PATH=/", "RINGFORT_LISTEN=0.0.0.0:6379"],
        data: Some("/data"),
        port: Some("6379"),
    },
    Image {
        name: "ringfort-operator",
        user: "65532:65532",
        environment: &[],
        data: None,
        port: None,
    },
    Image { name: "ringfort-trace", user: "0:0", environment: &[], data: None, port: None },
];

/// The programs of all images, which are also the names of their packages.
pub(crate) const PROGRAMS: [&str; 3] = [IMAGES[0].name, IMAGES[1].name, IMAGES[2].name];

/// The paths of the archives that [`build`] writes.
pub(crate) fn archives() -> impl Iterator<Item = PathBuf> {
    PROGRAMS.iter().map(|name| target().join("images").join(format!("{name}.tar")))
}

/// Builds all images for this machine. `quick`: in a minute or two, but with slower programs.
pub(crate) fn build(tag: &str, quick: bool) -> TaskResult {
    let architecture = Architecture::here();
    let programs = programs::build(architecture, &PROGRAMS, quick)?;
    empty_folder(&target().join("images"))?;
    for (image, archive) in IMAGES.iter().zip(archives()) {
        image.write(&archive, &programs, architecture, tag)?;
    }
    Ok(())
}

/// Writes the archives of images whose programs have been built, into a folder.
pub(crate) fn write_all(
    folder: &Path,
    programs: &Path,
    architecture: Architecture,
    tag: &str,
) -> TaskResult {
    for image in &IMAGES {
        let archive =
            folder.join(format!("{}-{tag}-image-{}.tar", image.name, architecture.name()));
        image.write(&archive, programs, architecture, tag)?;
    }
    Ok(())
}

/// Fills a folder with the file system of the server's image, with this program in it. A program that is linked
/// dynamically, as those of the tests are, also gets its libraries.
pub(crate) fn unpack_server(program: &Path, root: &Path) -> TaskResult {
    let (staged, layer) = (root.with_extension("programs"), root.with_extension("tar"));
    empty_folder(&staged)?;
    empty_folder(root)?;
    run(command("cp").arg(program).arg(staged.join(IMAGES[0].name)))?;
    IMAGES[0].pack(&layer, &staged)?;
    run(command("tar").arg("--extract").arg("--file").arg(&layer).arg("-C").arg(root))?;
    // It fails for a static program.
    let listed = output(command("ldd").arg(program)).unwrap_or_default();
    let mut libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
    libraries.try_for_each(|library| {
        run(command("cp").args(["--parents", "--dereference", library]).arg(root))
    })
}

impl Image {
    fn write(
        &self,
        path: &Path,
        programs: &Path,
        architecture: Architecture,
        tag: &str,
    ) -> TaskResult {
        let archive = Archive::create(path)?;
        let layer = archive.scratch("layer");
        self.pack(&layer, programs)?;
        let content = format!("sha256:{}", sha256(&layer)?);
        run(command("gzip").args(["--no-name", "--fast"]).arg(&layer))?;
        let layer = archive
            .add(&layer.with_extension("gz"), "application/vnd.oci.image.layer.v1.tar+gzip")?;
        let config = self.config(architecture, &content);
        let config = archive.add_json(&config, "application/vnd.oci.image.config.v1+json")?;
        let mut manifest = archive.add_manifest(&config, &layer)?;
        manifest["platform"] = json!({ "architecture": architecture.name(), "os": "linux" });
        manifest["annotations"] = json!({
            "io.containerd.image.name": format!("docker.io/library/{}:{tag}", self.name),
            "org.opencontainers.image.ref.name": tag,
        });
        // Docker without containerd's image store reads only this file.
        let for_docker = json!([{
            "Config": blob_path(&config),
            "RepoTags": [format!("{}:{tag}", self.name)],
            "Layers": [blob_path(&layer)],
        }]);
        archive.finish(&manifest, Some(("manifest.json", &for_docker)))?;
        println!("{}:{tag} for {} is in {}", self.name, architecture.name(), path.display());
        Ok(())
    }

    /// Writes the image's files: the program, and an empty folder for its data.
    fn pack(&self, layer: &Path, programs: &Path) -> TaskResult {
        let mut create = tar();
        // OpenShift runs it as any user.
        create.args(["--mode=0755", "--create", "--file"]).arg(layer);
        run(create.arg("-C").arg(programs).arg(self.name))?;
        let Some(data) = self.data else { return Ok(()) };
        let parent = layer.with_extension("data");
        empty_folder(&parent.join(data.trim_start_matches('/')))?;
        let (user, group) = self.user.split_once(':').expect("a user has a group");
        let mut append = command("tar");
        append.args(["--append", "--numeric-owner", "--mtime=@0", "--mode=0755"]);
        append.args([format!("--owner={user}"), format!("--group={group}")]);
        append.arg("--file").arg(layer).arg("-C").arg(&parent).arg(data.trim_start_matches('/'));
        run(&mut append)?;
        std::fs::remove_dir_all(&parent).map_err(|error| format!("{}: {error}", parent.display()))
    }

    fn config(&self, architecture: Architecture, content: &str) -> Value {
        let mut config = json!({ "Entrypoint": [format!("/{}", self.name)], "User": self.user });
        if !self.environment.is_empty() {
            config["Env"] = json!(self.environment);
        }
        if let Some(data) = self.data {
            config["WorkingDir"] = json!(data);
            config["Volumes"] = json!({ data: {} });
        }
        if let Some(port) = self.port {
            config["ExposedPorts"] = json!({ format!("{port}/tcp"): {} });
        }
        json!({
            "architecture": architecture.name(),
            "os": "linux",
            "config": config,
            "rootfs": { "type": "layers", "diff_ids": [content] },
        })
    }
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::{output, read, root};

    /// The lines of the `Dockerfile` that describe an image, as this module's table says them.
    fn lines_of(image: &Image) -> Vec<String> {
        let mut lines = vec![format!("ENTRYPOINT [\"/{}\"]", image.name)];
        lines.extend(image.environment.iter().map(|variable| format!("ENV {variable}")));
        lines.extend(
            image
                .data
                .iter()
                .flat_map(|data| [format!("VOLUME {data}"), format!("WORKDIR {data}")]),
        );
        lines.extend(image.port.iter().map(|port| format!("EXPOSE {port}")));
        if image.user != "0:0" {
            lines.push(format!("USER {}", image.user));
        }
        lines.sort();
        lines
    }

    #[test]
    fn the_dockerfile_describes_the_same_images() {
        let text = read(&root().join("Dockerfile")).unwrap();
        for image in &IMAGES {
            let begin = format!("FROM scratch AS {}\n", image.name);
            let stage = text.split_once(&begin).expect("a stage for each image").1;
            let stage = stage.split("\nFROM").next().unwrap_or_default();
            let described = ["ENTRYPOINT", "ENV", "VOLUME", "WORKDIR", "EXPOSE", "USER"];
            let lines =
                stage.lines().filter(|line| described.iter().any(|word| line.starts_with(word)));
            let mut lines: Vec<&str> = lines.collect();
            lines.sort_unstable();
            assert_eq!(lines, lines_of(image), "{}", image.name);
        }
    }

    #[test]
    fn an_archive_has_the_program_and_a_folder_that_belongs_to_its_user() {
        let folder = target().join("tests/image");
        empty_folder(&folder).unwrap();
        std::fs::write(folder.join("ringfort"), "a program").unwrap();
        let archive = folder.join("ringfort.tar");
        IMAGES[0].write(&archive, &folder, Architecture::Arm64, "1").unwrap();
        run(command("tar").arg("-xf").arg(&archive).arg("-C").arg(&folder)).unwrap();
        let index: Value =
            serde_json::from_str(&read(&folder.join("manifest.json")).unwrap()).unwrap();
        let layer = folder.join(index[0]["Layers"][0].as_str().unwrap());
        let listed =
            output(command("tar").args(["-tv", "--numeric-owner", "-zf"]).arg(&layer)).unwrap();
        let files: Vec<Vec<&str>> =
            listed.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!((files[0][0], files[0][1], files[0][5]), ("-rwxr-xr-x", "0/0", "ringfort"));
        assert_eq!((files[1][0], files[1][1], files[1][5]), ("drwxr-xr-x", "65532/65532", "data/"));
    }
}
